"""Tests in a virtual machine: the packages are installed as the guide says, and the kernel encrypts."""

import os
import pathlib
import re
import subprocess

import machine
import pytest

ROOT = pathlib.Path(__file__).resolve().parents[3]
PLACE, WEIR, XTASK = (pathlib.Path(os.environ[name]) for name in ("WEIR_MACHINE", "WEIR_BIN", "WEIR_XTASK"))
# The programs with the tests of TLS. The second one starts the `weir` that was built with it.
CONN_TESTS, NODE_TESTS, BUILT_WEIR = (os.environ[f"WEIR_{name}"] for name in ("CONN_TESTS", "NODE_TESTS", "BUILT"))

COMMON = """
ready() { timeout 120 sh -c 'until curl -sf http://127.0.0.1:8080/v1/health?prr=true; do sleep 1; done'; }
store() { weir create ais://b; head -c 5000000 /dev/urandom > object; weir put object ais://b/o; }
compare() { weir get ais://b/o - | cmp - object; }
"""
# The directories that are left out change whenever apt or a service runs.
DEB = """
list() { find / -xdev -regex '/tmp\\|/var/tmp\\|/var/log\\|/var/cache\\|/var/lib/apt' -prune -o -print; cat /etc/passwd /etc/group; }
trap 'journalctl -u weir --no-pager | tail -n 40' EXIT
list | sort > before
DEBIAN_FRONTEND=noninteractive apt-get install -qq ./weir.deb
mkdir -p /disks/0 && chown weir: /disks/0
# Earlier versions of the unit had this restriction, which refuses openat2. The node works without that call, and says so.
systemd-run --pipe --property RestrictSUIDSGID=yes weir serve --check --config /etc/weir/weir.toml 2>&1 | tee said
test "${PIPESTATUS[0]}" = 0; grep openat2 said
systemd-analyze verify weir.service
systemctl enable --now weir; ready; store
# These need further system calls, which the unit must allow.
mkdir /disks/1 && chown weir: /disks/1 && weir mountpath attach /disks/1
weir cp ais://b/o ais://b/copy; weir ls ais://b; weir mountpath detach /disks/1; weir top --json > /dev/null
systemctl restart weir; ready; compare
# systemd starts a node that has died.
systemctl kill --signal KILL weir; ready; compare
test "$(systemctl show weir --property NRestarts --value)" = 1
systemctl stop weir
test "$(systemctl show weir --property Result --value)" = success
systemctl start weir; ready
apt-get purge -qq weir
test "$(systemctl is-active weir)" = inactive
rm -r /disks
list | sort | diff before -
"""
IMAGE = """
trap 'podman logs weir || true' EXIT
weir() { podman exec -i weir weir "$@"; }
podman load -i image.tar
podman tag "$(podman images --quiet)" weir
mkdir -p /etc/weir /var/lib/weir /disks/0 /disks/1 && chown 988:988 /var/lib/weir /disks/*
sed 's#"/disks/0"#&, "/disks/1"#' weir.toml > /etc/weir/weir.toml
{run}
ready
weir create ais://b; head -c 5000000 /dev/urandom > object; weir put - ais://b/o < object
{stop}
test "$(podman inspect weir --format '{{.State.ExitCode}}')" = 0
podman start weir; ready; compare
{stop}
podman rm --volumes weir; podman rmi --all --force
test -z "$(podman ps --all --quiet; podman images --quiet; podman volume ls --quiet)"
"""
TLS = """
mkdir -p "$(dirname '{built}')" && cp weir '{built}'
modprobe tls
export WEIR_KERNEL_TLS={kernel}
./conn-tests --include-ignored --test-threads 1
./node-tests --include-ignored --test-threads 1 tls:: --skip intra_tls:: --skip plain_download
cat /proc/net/tls_stat
"""


@pytest.fixture(scope="session", autouse=True)
def debian():
    machine.make(PLACE)


def package(kind, out):
    subprocess.run([XTASK, "package", kind, "--binary", WEIR, "--out", out, "--fast"], cwd=ROOT, check=True)
    [path] = out.iterdir()
    return path


@pytest.mark.parametrize("flags, message", [(["--host=absent.invalid", "--owner=root"], "the name is not known here"),
                                            (["--host=localhost", "--owner=absent"], "no such account"),
                                            (["--host=localhost", "--owner=root"], "weir.toml")])
def test_the_static_program_loads_no_nss_module(tmp_path, flags, message):
    (tmp_path / "nsswitch.conf").write_text("passwd: systemd\nhosts: myhostname\n")
    (tmp_path / "disk").mkdir()
    isolated = ["unshare", "--net", "--mount", "sh", "-ec", 'ip link set lo up; mount -B nsswitch.conf /etc/nsswitch.conf; exec "$@"', "-"]
    places = [f"--{name}={tmp_path / name}" for name in ("disk", "dir", "config-dir")]
    done = subprocess.run([*isolated, WEIR, "init", *places, *flags], cwd=tmp_path, input="", capture_output=True, text=True)
    assert message in done.stdout + done.stderr, done


def test_deb_runs_under_systemd_and_leaves_nothing(tmp_path):
    machine.run(PLACE, "stable", COMMON + DEB, {"weir.deb": package("deb", tmp_path)})


def test_image_runs_under_podman_and_leaves_nothing(tmp_path):
    guide = (ROOT / "docs/guide/install.md").read_text()
    run, stop = re.search(r"^(jq '.*?)^(podman stop [^\n]*)", guide, re.MULTILINE | re.DOTALL).groups()
    files = {"image.tar": package("image", tmp_path), "weir.toml": ROOT / "docs/deploy/weir.toml"}
    machine.run(PLACE, "stable", COMMON + IMAGE.replace("{run}", run).replace("{stop}", stop), files)


@pytest.mark.parametrize("kernel", machine.KERNELS)
def test_the_kernel_encrypts(kernel):
    files = {"weir": WEIR, "conn-tests": CONN_TESTS, "node-tests": NODE_TESTS}
    machine.run(PLACE, kernel, TLS.format(built=BUILT_WEIR, kernel=kernel), files)
