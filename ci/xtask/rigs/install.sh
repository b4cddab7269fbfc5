#!/usr/bin/env bash
# Unpacks the programs of Debian that the rigs need into a directory. An installation would start their services.
set -euo pipefail
into=$1
packages="containerd runc busybox-static prometheus"
[ "$(cat "$into/packages" 2>/dev/null)" = "$packages" ] && exit
rm -rf "$into"
mkdir -p "$into/downloads"
cd "$into/downloads"
read -ra names <<<"$packages"
apt-get download -q "${names[@]}" || { apt-get update -q && apt-get download -q "${names[@]}"; }
for package in *.deb; do dpkg-deb --extract "$package" ..; done
cd ..
rm -r downloads
echo "$packages" >packages
