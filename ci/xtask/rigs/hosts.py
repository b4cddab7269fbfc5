"""Hosts with a real systemd. Each sees the files of this machine through a layer of its own, and has two disks."""

import http.server
import json
import os
import pathlib
import shutil
import sys
import threading

import boto3
from common import ORIGIN_KEYS, RIG, answers, certificate, run, start, start_origin, wait_for

AWS = "s3.us-east-1.amazonaws.com"
GATE = "10.77.0.254"
NAMES = f"127.0.0.1 localhost\n{GATE} {AWS} datasets.{AWS}\n" + "".join(f"10.77.0.{n} weir{n}.example.com\n" for n in (1, 2, 3))
CERTIFICATES = RIG / "aws"
BOOT = """
cd {place}
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
cd root
mount -t proc proc proc; mount --bind proc/sys proc/sys; mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys; mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
if [ -e /sys/fs/cgroup/systemd ]; then
    mkdir sys/fs/cgroup/systemd; mount -t cgroup -o none,name=systemd cgroup sys/fs/cgroup/systemd
else
    mount -t cgroup2 cgroup2 sys/fs/cgroup
fi
for directory in dev run tmp var/tmp; do mount -t tmpfs -o mode=1777 tmpfs $directory; done
chmod 755 dev run
for device in null zero full random urandom tty ptmx; do cp -a /dev/$device dev; done
mkdir -p dev/shm dev/pts .{programs}; ln -s /proc/self/fd dev/fd
mount --bind -o ro {programs} .{programs}
for disk in 0 1; do mkdir -p mnt/nvme$disk; mount -o loop ../disk$disk mnt/nvme$disk; done
# The units of this machine, such as those that set the kernel up, must not run.
for units in etc/systemd/system lib/systemd/system; do rm -rf $units/{{sysinit,basic,sockets,timers,local-fs,multi-user}}.target.wants; done
for unit in systemd-remount-fs.service systemd-journald-audit.socket; do ln -sf /dev/null etc/systemd/system/$unit; done
: > etc/fstab
mkdir etc/systemd/system/sysinit.target.wants; ln -s /lib/systemd/system/systemd-journald.service etc/systemd/system/sysinit.target.wants
rm -f etc/hosts; cp ../hosts etc/hosts
cat {authority} >> etc/ssl/certs/ca-certificates.crt
hostname {name}
mkdir -p .old; pivot_root . .old; umount -l .old
mount --make-rshared /
exec env -i container=rig /lib/systemd/systemd --unit=multi-user.target
"""


class Role(http.server.BaseHTTPRequestHandler):
    """Stands in for the metadata service of EC2, with credentials that the origin has issued."""

    def do_PUT(self):
        self.answer("a token")

    def do_GET(self):
        self.answer("role" if self.path.endswith("/") else json.dumps(self.server.credentials))

    def answer(self, text):
        self.send_response(200)
        self.send_header("x-aws-ec2-metadata-token-ttl-seconds", "21600")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


def begin():
    """Makes the network of the hosts, with an origin under AWS's name and a role for it. Returns a client of the origin."""
    run(f"ip link add hosts address 02:00:00:00:00:01 type bridge; ip link set hosts up; "
        f"ip address add {GATE}/24 dev hosts; ip address add 169.254.169.254/32 dev hosts")
    (RIG / "hosts").write_text(NAMES)
    run("mount", "--bind", RIG / "hosts", "/etc/hosts")
    certificate(CERTIFICATES, [AWS, f"*.{AWS}"])
    origin = start_origin(f"{GATE}:443", f"https://{AWS}", CERTIFICATES, AWS)
    sts = boto3.client("sts", endpoint_url=f"https://{AWS}", region_name="us-east-1", verify=str(CERTIFICATES / "ca.crt"),
                       **{name.lower(): value for name, value in ORIGIN_KEYS.items()})
    issued = sts.assume_role(RoleArn="arn:aws:iam::123456789012:role/weir", RoleSessionName="rig", DurationSeconds=43200)["Credentials"]
    server = http.server.ThreadingHTTPServer(("169.254.169.254", 80), Role)
    server.credentials = {"Code": "Success", "AccessKeyId": issued["AccessKeyId"], "SecretAccessKey": issued["SecretAccessKey"],
                          "Token": issued["SessionToken"], "Expiration": issued["Expiration"].strftime("%FT%TZ")}
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return origin


class Host:
    """weirN.example.com, with the Debian package installed."""

    made = 0

    def __init__(self, number, package):
        Host.made += 1
        self.number, self.name, self.place = number, f"weir{number}.example.com", RIG / f"host-{Host.made}"
        for directory in ("upper", "work", "root"):
            (self.place / directory).mkdir(parents=True)
        (self.place / "hosts").write_text(NAMES)
        self.format_disks()
        self.boot()
        shutil.copy(package, self.path("/root/weir.deb"))
        self.run("dpkg --install weir.deb")

    def format_disks(self):
        run("for disk in 0 1; do rm -f disk$disk; truncate -s 2G disk$disk; mkfs.ext4 -q -b 4096 disk$disk; done", cwd=self.place)

    def boot(self):
        self.link = link = f"host{os.urandom(3).hex()}"
        run(f"ip netns add {link}; ip link add {link} type veth peer eth0 address 02:00:00:00:01:0{self.number} netns {link}; "
            f"ip link set {link} master hosts up")
        run("ip", "-n", link, "-batch", "-", given=f"link set lo up\nlink set eth0 up\naddress add 10.77.0.{self.number}/24 dev eth0\n"
            f"route add default via {GATE}\n")
        hierarchies = [line.split()[0] for line in (RIG / "hierarchies").read_text().splitlines() if "cpuset" not in line]
        enter = "".join(f"mkdir {top}/{link}; echo $$ > {top}/{link}/cgroup.procs; " for top in hierarchies)
        script = BOOT.format(place=self.place, name=self.name, authority=CERTIFICATES / "ca.crt", programs=sys.prefix)
        self.outer = start(self.place.name, "sh", "-c", enter + 'exec "$@"', "sh", "nsenter", f"--net=/run/netns/{link}",
                           "unshare", "--pid", "--mount", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child", "bash", "-euc", script)
        wait_for("the namespaces of a host", lambda: pathlib.Path(f"/proc/{self.outer.pid}/comm").read_text() == "unshare\n")
        children = pathlib.Path(f"/proc/{self.outer.pid}/task/{self.outer.pid}/children")
        self.pid = int(wait_for("the first process of a host", children.read_text))
        wait_for("systemd", lambda: self.outer.poll() is not None or self.path("/run/systemd/private").exists())
        assert self.outer.poll() is None, (RIG / f"{self.place.name}.log").read_text()
        wait_for("the end of the boot", lambda: answers(*self.entered("systemctl is-active multi-user.target")))

    def path(self, inside):
        return pathlib.Path(f"/proc/{self.pid}/root{inside}")

    def entered(self, script):
        return ["nsenter", f"--target={self.pid}", "--all", "env", "-i", "HOME=/root", f"PATH=/usr/bin:/usr/sbin:{sys.prefix}/bin",
                "bash", "-euo", "pipefail", "-c", f"cd; {script}"]

    def run(self, script, **options):
        """Runs commands as root, with disks outside of /disks."""
        return run(*self.entered(script.replace("/disks/", "/mnt/nvme")), **options)

    def cut_power(self):
        run(f"ip link delete {self.link}; ip netns delete {self.link}; kill -KILL {self.pid}")
        self.outer.wait()
