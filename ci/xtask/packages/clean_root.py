"""Installs the package for Debian in a clean system as the guide says, uses it, and removes it. It runs only by name:

    debootstrap --variant=minbase --include=systemd stable ROOT
    WEIR_ROOT=ROOT unshare --net --mount pytest ci/xtask/packages/clean_root.py

It needs the variables of `test_packages.py` too. systemd does not run in that root, so the test starts the unit's command.
"""

import os
import pathlib
import shutil
import subprocess

from pods import bring_loopback_up
from test_packages import package, small  # noqa: F401  the second is a fixture

SYSTEM = pathlib.Path(os.environ["WEIR_ROOT"])
# These directories change whenever apt runs.
LIST = "find / -xdev -regex '/proc\\|/run\\|/tmp\\|/var/log\\|/var/cache\\|/var/lib/apt' -prune -o -print; cat /etc/passwd /etc/group"
USE = """
apt-get install --yes --no-install-recommends /tmp/weir.deb
mkdir -p /disks/0 && chown weir: /disks/0
systemd-analyze verify weir.service && systemctl enable weir
start() {
    setpriv --reuid weir --regid weir --clear-groups $(sed -n 's/^ExecStart=//p' /usr/lib/systemd/system/weir.service) &
    timeout 60 sh -c 'until weir ls; do sleep 0.2; done'
}
trap 'kill $(jobs -p) || true' EXIT
start; weir create ais://b; echo kept | weir put - ais://b/o; kill $!; wait $!
start; test "$(weir get ais://b/o -)" = kept; kill $!; wait $!
apt-get purge --yes weir
rm -r /disks /tmp/weir.deb
"""


def inside(script):
    command = ["chroot", SYSTEM, "bash", "-ec", script]
    done = subprocess.run(command, env={"PATH": "/usr/sbin:/usr/bin"}, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_deb_is_installed_used_and_removed(tmp_path):
    bring_loopback_up()
    subprocess.run(["mount", "-t", "proc", "proc", SYSTEM / "proc"], check=True)
    shutil.copy(package("deb", tmp_path), SYSTEM / "tmp/weir.deb")
    before = set(inside(LIST).splitlines())
    inside(USE)
    assert set(inside(LIST).splitlines()) ^ before == set()
