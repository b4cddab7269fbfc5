#!/usr/bin/env bash
# Runs a command as root in namespaces and control groups of its own. Its processes, mounts and network end with it, and
# its files are in $WEIR_RIG, which is removed. So the machine stays as it was.
set -euo pipefail

# Mount point, type and options of each hierarchy of control groups.
hierarchies() { awk '$3 ~ /^cgroup2?$/ { print $2, $3, $4 }' /proc/mounts; }

if [ -z "${WEIR_RIG:-}" ]; then
    WEIR_RIG=$(mktemp -d "${WEIR_RIG_PARENT:-/var/tmp}/weir-rig-XXXXXX")
    export WEIR_RIG
    chmod 755 "$WEIR_RIG"
    groups=()
    # shellcheck disable=SC2317,SC2329  # The trap calls it.
    leave() {
        for group in "${groups[@]}"; do
            # The last processes of the namespace may still be ending.
            for _ in $(seq 50); do
                if find "$group" -depth -type d -exec rmdir {} + 2>/dev/null; then break; fi
                sleep 0.2
            done
        done
        rm -rf "$WEIR_RIG"
    }
    trap leave EXIT
    while read -r point type options; do
        # Version 2 gives no controllers to the children of a group that has processes, so the rig's group is at the top.
        own=
        [ "$type" = cgroup2 ] || own=$(awk -F: -v all=",$options," '$2 && index(all, "," $2 ",") { print $3 }' /proc/self/cgroup)
        group=$point${own%/}/${WEIR_RIG##*/}
        mkdir "$group"
        groups+=("$group")
        for file in cpuset.cpus cpuset.mems; do
            if [ "$type" = cgroup ] && [ -e "$group/$file" ]; then cat "$group/../$file" >"$group/$file"; fi
        done
    done < <(hierarchies)
    printf '%s\n' "${groups[@]}" >"$WEIR_RIG/groups"
    unshare --net --pid --mount --uts --ipc --fork --kill-child --mount-proc "$0" "$@"
    exit
fi

if [ -e "$WEIR_RIG/groups" ]; then
    while read -r group; do echo 1 >"$group/cgroup.procs"; done <"$WEIR_RIG/groups"
    rm "$WEIR_RIG/groups"
    exec unshare --cgroup "$0" "$@"
fi

# A copy of another test's FUSE mount would keep its server running until the rig ends.
findmnt --list --noheadings --output TARGET --types fuse.weir | xargs -r -d '\n' umount --lazy --no-canonicalize || true
hierarchies >"$WEIR_RIG/hierarchies"
umount --recursive --lazy /sys
mount -t sysfs sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
while read -r point type options; do
    mkdir -p "$point"
    mount -t "$type" -o "$options" "$type" "$point"
done <"$WEIR_RIG/hierarchies"
if [ -e /sys/fs/cgroup/cgroup.subtree_control ]; then
    mkdir /sys/fs/cgroup/init
    echo 1 >/sys/fs/cgroup/init/cgroup.procs
fi
for directory in /run /var/log; do mount -t tmpfs tmpfs "$directory"; done
ip link set lo up
hostname rig
# This shell stays the first process, and reaps the orphans of the rig.
"$@"
exit
