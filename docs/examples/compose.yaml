# One Weir node as an S3 server on port 9000, in place of MinIO. See docs/guide/minio.md.
# Load the image as docs/guide/install.md shows, and choose a password of at least 8 bytes:
#
#     S3_USER=admin S3_PASSWORD=... docker compose up --wait
#
# The buckets exist once the node is healthy. In the image, the node listens on all addresses and allows public bucket
# policies. Outside it, `weir server` defaults to loopback and refuses them. `--config FILE` adds settings such as HTTPS.
services:
  s3:
    image: weir
    command: server /data
    environment:
      MINIO_ROOT_USER: ${S3_USER}
      MINIO_ROOT_PASSWORD: ${S3_PASSWORD}
      MINIO_DEFAULT_BUCKETS: models,datasets
    ports: ["127.0.0.1:9000:9000"]
    volumes: ["weir:/data"]
    stop_grace_period: 60s
    healthcheck: {test: [CMD, weir, ready, --endpoint, "127.0.0.1:9000"], interval: 5s}
volumes:
  weir: {}
