#!/bin/bash
# MinIO in the foreground, for `weir-perf peers --peer`: on the measured disk.
# MINIO is the binary, unless it is on the PATH. The access key is the peer's `key=`.
set -eu
: "${RIG_DISK:?}" "${RIG_RUN:?}" "${RIG_KEY:?the option key=ID:SECRET of the peer}" "${MINIO:=minio}"
export MINIO_ROOT_USER=${RIG_KEY%%:*} MINIO_ROOT_PASSWORD=${RIG_KEY#*:} MINIO_UPDATE=off MINIO_BROWSER=off HOME=$RIG_RUN
address=${RIG_URL#*//}
host=${address%:*} port=${address##*:}
certificates=$RIG_RUN/minio-$port
rm -rf "$certificates"
mkdir -p "$certificates/CAs"
if [[ $RIG_URL = https:* ]]; then
  cp "${RIG_TLS_CA:?the flag --https}" "$certificates/CAs"
  # It gets a certificate of its own, because its address need not be 127.0.0.1.
  openssl req -x509 -CA "$RIG_TLS_CA" -CAkey "${RIG_TLS_CA%.crt}.key" -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -noenc \
    -subj /CN=minio -addext "subjectAltName=IP:$host" -addext basicConstraints=CA:FALSE \
    -keyout "$certificates/private.key" -out "$certificates/public.crt"
fi
# A directory of the drive is a bucket.
mkdir -p "$RIG_DISK"/perf-{hot,durable,relaxed}
exec "$MINIO" server --quiet --certs-dir "$certificates" --address "$address" "$RIG_DISK"
