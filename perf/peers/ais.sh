#!/bin/bash
# One AIS gateway and one target in the foreground, for `weir-perf peers --peer`: on the measured disk, one mountpath.
# AIS_NODE is the aisnode binary, AIS_SOURCE the tree that it was built from (its script for local configurations is used).
set -eu
: "${RIG_DISK:?}" "${RIG_RUN:?}" "${AIS_NODE:?the aisnode binary}" "${AIS_SOURCE:?the tree of AIStore}"
# The target has the port of the peer's URL, and the gateway the one before it.
port=${RIG_URL##*:}
gateway=${RIG_URL%:*}:$((port - 1))
trust=()
if [[ $RIG_URL = https:* ]]; then
  export AIS_USE_HTTPS=true AIS_SERVER_KEY=${RIG_TLS_KEY:?the flag --https} AIS_SKIP_VERIFY_CRT=true
  trust=(--cacert "$RIG_TLS_CA")
fi
# S3_ENDPOINT names an origin. AIS_NODE must then be built with the tag aws.
make_backend_conf() { if [ -n "${S3_ENDPOINT:-}" ]; then echo '{"aws": {}}'; else echo "{}"; fi; }
make_tracing_conf() { echo '"tracing": {"enabled": false},'; }
# shellcheck disable=SC1007,SC1091,SC2034 # AIS's script reads these variables.
configure() { # role, port
  local d=$RIG_DISK/$1
  [ -e "$d/ais.json" ] && return
  mkdir -p "$d/conf" "$d/log" "$d/mp1"
  AIS_CONF_FILE=$d/ais.json AIS_LOCAL_CONF_FILE=$d/local.json AIS_CONF_DIR=$d/conf AIS_LOG_DIR=$d/log
  AIS_PRIMARY_URL=$gateway AIS_DISCOVERY_URL= AIS_SERVER_CRT=${RIG_TLS_CERT:-x} NEXT_TIER=
  HOSTNAME_LIST=127.0.0.1 HOSTNAME_LIST_INTRA_CONTROL=127.0.0.1 HOSTNAME_LIST_INTRA_DATA=127.0.0.1
  PORT=$2 PORT_INTRA_CONTROL=$(($2 + 1000)) PORT_INTRA_DATA=$(($2 + 1100))
  AIS_FS_PATHS="" TEST_FSPATH_COUNT=1 TEST_FSPATH_ROOT=$d/
  set +u; source "$AIS_SOURCE/deploy/dev/local/aisnode_config.sh"; set -u
  # The gateway waits a fifth of this time for further targets. AIS accepts no less.
  sed -i -E 's/("startup_time": *)"[^"]*"/\1"30s"/' "$AIS_CONF_FILE"
}
configure proxy $((port - 1))
configure target "$port"
export AIS_PRIMARY_EP=$gateway
node() { # role, ID, further arguments
  local role=$1 d=$RIG_DISK/$1; shift
  AIS_DAEMON_ID=$1 "$AIS_NODE" -config="$d/ais.json" -local_config="$d/local.json" -role="$role" "${@:2}" > "$RIG_RUN/ais-$role.out" 2>&1 &
}
trap 'kill $(jobs -p) 2>/dev/null; wait' EXIT
trap exit TERM INT
node proxy perfgateway -ntargets=1
node target perftarget
# The bucket of durable PUTs asks for fsync, once the gateway can make it; it is there already after a restart.
for _ in $(seq 120); do curl -fs "${trust[@]}" "$gateway/v1/health?prr=true" > /dev/null && break; sleep 0.5; done
bucket="$gateway/v1/buckets/perf-durable?provider=ais"
curl -fs "${trust[@]}" -X POST "$bucket" -H 'Content-Type: application/json' -d '{"action":"create-bck"}' > /dev/null || true
curl -fs "${trust[@]}" -X PATCH "$bucket" -H 'Content-Type: application/json' \
  -d '{"action":"set-bprops","value":{"features":"'"${AIS_FSYNC_FEATURE:-16}"'"}}' > /dev/null
wait
