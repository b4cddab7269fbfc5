"""A virtual machine with a clean Debian, for tests that need their own kernel, systemd or a container engine.

It is emulated, because hosts that are virtual themselves often have a KVM that does not work. It has no network card.
It runs one script with the files that it is given, and forgets all changes.
"""

import os
import pathlib
import shutil
import subprocess
import tempfile

SUITE = "trixie"
# The kernel of the stable release is older than 6.14, and that of its backports is newer.
KERNELS = {"stable": SUITE, "new": f"{SUITE}-backports"}
PACKAGES = "systemd-sysv,udev,kmod,dbus,tiny-initramfs,e2fsprogs,podman,crun,jq,curl,iproute2"
UNIT = """
[Unit]
After=multi-user.target
[Service]
ExecStart=sh -c 'mkdir /job && mount /dev/vdb /job && cd /job && bash -ex script; echo "status $$?"'
ExecStopPost=systemctl poweroff --force --force
StandardOutput=file:/dev/ttyS0
[Install]
WantedBy=multi-user.target
"""
# Only the files of a kernel are needed. Its package would make a large initramfs, which takes long to unpack.
ADD_KERNEL = """
cd /tmp && mkdir kernel && cd kernel
needed() { apt-cache depends -t {suite} "$1" | sed -n 's/^ *\\(Pre\\)\\?Depends: \\(linux-.*cloud.*\\)/\\2/p'; }
image=$(needed linux-image-cloud-amd64 | grep '^linux-image')
apt-get download -t {suite} $image $(needed $image)
for package in *.deb; do dpkg-deb --extract $package .; done
version=${image#linux-image-}
mkdir -p /usr/lib/modules && cp -a usr/lib/modules/$version /usr/lib/modules/ && depmod $version
cp $(find . -type f -name 'vmlinuz*' | head -1) /boot/{name}.kernel
mktirfs -o /boot/{name}.initramfs -m no -M no --include-modules=virtio_pci,virtio_blk,ext4 $version
cd .. && rm -r kernel
"""


def make(place):
    """Installs Debian into a disk image below `place`, unless it is there."""
    if (place / "root.img").exists():
        return
    root = place / "root"
    shutil.rmtree(root, ignore_errors=True)
    place.mkdir(parents=True, exist_ok=True)
    hooks = [ADD_KERNEL.replace("{suite}", suite).replace("{name}", name) for name, suite in KERNELS.items()]
    environment = {**os.environ, **{f"HOOK{i}": hook for i, hook in enumerate(hooks)}}
    backports = f"""sed -n '1s/ {SUITE} / {KERNELS["new"]} /p' "$1/etc/apt/sources.list" > "$1/etc/apt/sources.list.d/new.list" """
    command = ["mmdebstrap", "--variant=apt", f"--include={PACKAGES}", f"--setup-hook={backports}"]
    command += [f'--customize-hook=chroot "$1" sh -ec "$HOOK{i}"' for i in range(len(hooks))]
    subprocess.run([*command, SUITE, root], env=environment, check=True)
    (root / "etc/systemd/system/job.service").write_text(UNIT)
    subprocess.run(["chroot", root, "systemctl", "enable", "job"], check=True)
    subprocess.run(["chroot", root, "systemctl", "mask", "serial-getty@ttyS0"], check=True)
    for name in KERNELS:
        for part in ("kernel", "initramfs"):
            shutil.move(root / f"boot/{name}.{part}", place / f"{name}.{part}")
    disk(root, place / "new.img")
    shutil.rmtree(root)
    (place / "new.img").rename(place / "root.img")


def disk(directory, image):
    subprocess.run(["mkfs.ext4", "-q", "-F", "-b", "4096", "-d", directory, image, "20G"], check=True)


def run(place, kernel, script, files, seconds=1800):
    """Runs a script as root in a directory with `files`, a map from names to paths. Fails if the script fails."""
    with tempfile.TemporaryDirectory(dir=place) as base:
        job = pathlib.Path(base) / "job"
        job.mkdir()
        (job / "script").write_text(script)
        for name, path in files.items():
            shutil.copy(path, job / name)
        disk(job, f"{base}/job.img")
        # With a thread for each processor, the emulator now and then misses a change that the kernel makes to its own code.
        command = ["qemu-system-x86_64", "-accel", "tcg,thread=single", "-cpu", "max", "-smp", "2", "-m", "4G"]
        command += ["-nodefaults", "-nic", "none", "-display", "none", "-serial", "stdio", "-no-reboot"]
        command += ["-kernel", place / f"{kernel}.kernel", "-initrd", place / f"{kernel}.initramfs"]
        command += ["-append", "root=/dev/vda rw console=ttyS0 quiet panic=-1 mitigations=off systemd.show_status=0"]
        for image in (place / "root.img", f"{base}/job.img"):
            command += ["-drive", f"file={image},format=raw,if=virtio,snapshot=on"]
        # The output is shown as it comes, because a run takes minutes.
        with subprocess.Popen(["timeout", str(seconds), *command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as machine:
            lines = []
            for line in machine.stdout:
                lines.append(line.decode(errors="replace").rstrip())
                print("|", lines[-1], flush=True)
    assert "status 0" in lines, "\n".join(lines[-40:])
