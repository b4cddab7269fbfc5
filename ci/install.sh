#!/usr/bin/env bash
# Installs the missing programs that `cargo xtask FORM` needs: Debian's on the host, and the others below target/.
# usage: ci/install.sh [ci | test | night [PART...]]
set -euo pipefail
cd "$(dirname "$0")/.."

form=${1:-test}
[ $# = 0 ] || shift
[[ $form =~ ^(ci|test|night)$ ]] || { echo "expected ci, test or night, got $form" >&2; exit 2; }
command -v micromamba >/dev/null 2>&1 || { echo "expected micromamba on the PATH" >&2; exit 2; }

missing=()
need() { command -v "$1" >/dev/null 2>&1 || missing+=("$2"); }
need cc build-essential
need git git
need mkfs.xfs xfsprogs
need mkfs.ext4 e2fsprogs
need losetup mount
need lz4 lz4
need zip zip
need unzip unzip
need rclone rclone
need fusermount3 fuse3
need rsync rsync
need curl curl
need wget wget
need openssl openssl
need /usr/sbin/nginx nginx-light
need chromium-headless-shell chromium-headless-shell
need npm npm
need python3 python3
need ip iproute2
need nft nftables
need setpriv util-linux
if [ "$form" != ci ]; then
    [ -d /usr/include/fuse3 ] || missing+=(libfuse3-dev)
    need fincore util-linux-extra
    need zstd zstd
    need xz xz-utils
    need bzip2 bzip2
    need pigz pigz
    need bsdtar libarchive-tools
    need 7z p7zip-full
    need podman podman
    need strace strace
    need ffmpeg ffmpeg
    need mogrify imagemagick
    need go golang-go
    need iptables iptables
    need /usr/lib/cni/bridge containernetworking-plugins
fi
if [ "$form" = night ]; then
    need c++ g++
    need vim vim
    need slurmd slurmd
    need slurmctld slurmctld
    need srun slurm-client
    need munged munge
    need qemu-system-x86_64 qemu-system-x86
    need qemu-aarch64 qemu-user
    need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
    [ -d /usr/aarch64-linux-gnu/include ] || missing+=(libc6-dev-arm64-cross)
    need mmdebstrap mmdebstrap
    need /lib/systemd/systemd systemd
fi
python3 -c 'import ensurepip' >/dev/null 2>&1 || missing+=(python3-venv)
if [ ${#missing[@]} -gt 0 ]; then
    if [ "$(id -u)" = 0 ]; then as_root=(); else as_root=(sudo -n); fi
    "${as_root[@]}" apt-get update -q
    DEBIAN_FRONTEND=noninteractive "${as_root[@]}" apt-get install -y -q --no-install-recommends "${missing[@]}"
fi
python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { echo "expected Python 3.11 or newer, for tools/python" >&2; exit 2; }

# Makes a directory below target/ with these packages, unless it has them. The channel may be unreachable for a moment.
from_conda() {
    local prefix=$PWD/target/$1
    shift
    [ "$(cat "$prefix/packages" 2>/dev/null)" = "$*" ] && return
    for pause in 10 30 0; do
        rm -rf "$prefix"
        micromamba create -q -y -p "$prefix" -c conda-forge "$@" && echo "$*" >"$prefix/packages" && return
        sleep "$pause"
    done
    return 1
}
# `cargo xtask` adds the next three directories to the PATH.
from_conda tools actionlint cargo-deny ruff mypy shellcheck kubernetes-helm minio-server uv
npm install --silent --ignore-scripts --prefer-offline --prefix target/typescript typescript@5.9.3
[ "$form" != ci ] || exit 0

from_conda more-tools duckdb-cli duckdb-extension-httpfs minio-client wasmer seaweedfs rclone s5cmd
# A real Kubernetes. Its containers and Prometheus come from Debian.
from_conda kubernetes kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 etcd=3.4 coredns=1.8
ci/xtask/rigs/install.sh "$PWD/target/rig-programs"
# PyTorch without the libraries for GPUs, which have several gigabytes.
from_conda torch python=3.11 pip 'pytorch=2.13.0=cpu_generic*'
# Microsoft's emulator of Azure. Google publishes no package of storage-testbench, so its tests run only if it is on the PATH.
if [ "$form" = night ]; then
    npm install --silent --ignore-scripts --prefix target/azurite azurite@3.35.0
fi
if [ "$form" = night ] && [[ " ${*:-aarch64} " = *" aarch64 "* ]]; then
    from_conda aarch64-rust rust=1.94 rust-std-aarch64-unknown-linux-gnu=1.94
fi
# The other clients of the hub, and other makers' suites for file systems and CSI drivers.
if [ "$form" = night ] && [[ " ${*:-clients} " = *" clients "* ]]; then
    from_conda hub-programs/llama 'llama.cpp=9222=cpu*'
    ci/clients/hub_programs/install.sh
    cargo install --quiet --debug --root target/suites fsx@0.3.2 pjdfstest@0.2.2
    from_conda go go-nocgo
    GOBIN=$PWD/target/suites/bin target/go/bin/go install github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity@v5.4.0
fi
