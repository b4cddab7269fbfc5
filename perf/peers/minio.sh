#!/bin/bash
# MinIO (51090) in the foreground, for `weir-perf peers --peer`: on the measured disk, one drive.
# MINIO is the binary. The access key is the peer's `key=`.
set -eu
: "${RIG_DISK:?}" "${RIG_RUN:?}" "${RIG_KEY:?the option key=ID:SECRET of the peer}" "${MINIO:?the minio binary}"
# A directory of the drive is a bucket.
mkdir -p "$RIG_DISK"/perf-{hot,cold,durable,relaxed}
export MINIO_ROOT_USER=${RIG_KEY%%:*} MINIO_ROOT_PASSWORD=${RIG_KEY#*:} MINIO_UPDATE=off MINIO_BROWSER=off HOME=$RIG_RUN
exec "$MINIO" server --quiet --address 127.0.0.1:51090 "$RIG_DISK"
