"""The real faults with which test_problems.py raises each kind of problem.

A scene is a cluster, whose faults happen one after the other in the order of `ROWS`. Each fault is a context manager. It gets the
scene, and removes its cause at its end, with the printed remedy if that is a command.
"""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import os
import re
import shlex
import shutil
import struct
from collections.abc import Callable

from faults import CONTROL, DATA, OUTSIDE, WeirHost, background, run
from harness.authority import Authority
from harness.gate import Gate
from harness.losses import until
from harness.mount import Mount
from harness.node import ROOT, toml
from harness.provider import Provider
from harness.wire import Closed


class ClockedHost(WeirHost):
    """A host whose clock the test sets."""

    def __init__(self, at, **arguments):
        super().__init__(at, **arguments)
        library, self.clock = self.base / "clock.so", self.base / "clock"
        run("cc", "-shared", "-fPIC", "-o", library, ROOT / "ci/clients/harness/clock.c", "-ldl")
        self.clock.write_bytes(bytes(16))
        self.command = ["env", f"LD_PRELOAD={library}", f"CLOCK_FILE={self.clock}", *self.command]

    def set_clock(self, ahead=0, fails=False):
        with open(self.clock, "r+b") as file:
            file.write(struct.pack("qq", ahead, fails))


class NearHost(WeirHost):
    """A host in the test's own network namespace, so that it reaches the harness's servers on loopback."""

    def _connect(self, _):
        self.enter = []
        run("ip", "address", "add", f"{self.address}/24", "dev", "switch")


def restart(host):
    host.kill()
    host.start().ready()


@contextlib.contextmanager
def configured(hosts, **settings):
    """Restarts the hosts with further keys in their configurations."""
    texts = [host.config.read_text() for host in hosts]
    for host, text in zip(hosts, texts, strict=True):
        host.config.write_text("".join(f"{key} = {toml(value)}\n" for key, value in settings.items()) + text)
        restart(host)
    yield
    for host, text in zip(hosts, texts, strict=True):
        host.config.write_text(text)
        restart(host)


def remedy(at, kind, pattern):
    """Runs the command in the remedy that `weir top` prints for a problem."""
    [action] = [each["action"] for each in at.hosts[0].top()["problems"] if each["kind"] == kind]
    at.hosts[0].weir(*shlex.split(re.search(f"weir ({pattern})", action)[1]))


def must(host, method, target, body=None):
    answer = host.ask(method, target, body)
    assert answer.status < 300, answer


def asking(host, method, targets, body=None, clients=1, pause=0.5):
    """Clients send requests in turn. The answers are not judged."""
    targets = itertools.cycle(targets)

    def send(ended):
        while not ended.wait(pause):
            with contextlib.suppress(OSError, Closed):
                host.ask(method, next(targets), body, timeout=5)

    return background(send, clients)


def cold_reads(at, bucket, prefix, count):
    """Reads new objects of the origin at one time, and returns the statuses."""
    at.origin.make(bucket, prefix, 1000, count=count)
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        return set(pool.map(lambda number: at.hosts[0].ask("GET", f"/s3/{bucket}/{prefix}{number:08}").status, range(count)))


@contextlib.contextmanager
def origin_with(at, **settings):
    at.origin.set(**settings)
    try:
        yield
    finally:
        at.origin.set(**dict.fromkeys(settings, 0))


# The scenes.


def one_host(at, kind=WeirHost, **arguments):
    kind(at, **arguments).start().ready().weir("create", "--replicas", "1", "ais://plain")


def two_disks(at):
    one_host(at, disks=2)


def one_clock(at):
    one_host(at, ClockedHost)


def three_hosts(at):
    first, _, _ = [kind(at).start().ready() for kind in (WeirHost, WeirHost, ClockedHost)]
    first.weir("create", "--replicas", "1", "ais://plain")
    until("the gateways vote", lambda: first.metric("weir_raft_voters") == 3)
    first.lead()


def protected_hosts(at):
    at.start_weir()


def gated_host(at):
    """A gate stands before the origin, and the host trusts an identity provider."""
    host = NearHost(at)
    at.gate, at.provider = at.undo.enter_context(Gate(at.origin.url)), Provider(Authority(at.base))
    at.undo.callback(at.provider.stop)
    text = host.config.read_text().replace(f"http://{OUTSIDE}:{at.origin.port}", at.gate.url)
    entry = at.provider.entry(users=[{"is": "nobody", "user": "nobody"}])
    host.config.write_text(text.replace("[auth]\n", f"[auth]\nproviders = [{toml(entry)}]\n"))
    host.start().ready().weir("cache", "set", "s3://remote/back/", "--write-back", "--max-pending-changes", 10)


# Hosts and links.


def frozen_host(at):
    return at.hosts[2].frozen()


@contextlib.contextmanager
def two_frozen_hosts(at):
    with at.hosts[1].frozen(), at.hosts[2].frozen():
        yield


@contextlib.contextmanager
def blocked_data_port(at):
    target = f"/s3/plain/{at.hosts[2].owned_key('plain')}"
    with at.hosts[2].blocked(DATA), asking(at.hosts[0], "GET", [target]), asking(at.hosts[1], "GET", [target]):
        yield


def blocked_control_link(at):
    stack = contextlib.ExitStack()
    stack.enter_context(at.hosts[2].blocked(CONTROL, source=at.hosts[1]))
    stack.enter_context(asking(at.hosts[1], "GET", ["/s3/plain?list-type=2"]))
    return stack


@contextlib.contextmanager
def cache_node_without_leader(at):
    """The others reach it, and it reaches no gateway."""
    cache = WeirHost(at, role="cache").start().ready()
    with cache.dropping(f"tcp sport {CONTROL}"):
        yield


@contextlib.contextmanager
def wrong_clock(at):
    at.hosts[2].set_clock(-90)
    yield
    at.hosts[2].set_clock(0)


@contextlib.contextmanager
def stepped_clock(at):
    host = at.hosts[0]
    host.set_clock(3 * 86_400)
    rule = '{"Rules": [{"Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 2}}]}'
    host.weir("bucket", "lifecycle", "set", "ais://plain", rule)
    yield
    host.set_clock(0)


@contextlib.contextmanager
def failing_system_call(at):
    """No request is known to panic. But Rust's library panics if the clock cannot be read."""
    host = at.hosts[0]
    host.set_clock(fails=True)
    with asking(host, "PUT", ["/s3/plain/panic"], b"x"):
        yield
    restart(host)


@contextlib.contextmanager
def two_hosts_in_one_rack(at):
    with configured(at.hosts[:1], domain="a"), configured(at.hosts[1:], domain="b"):
        yield


def all_hosts_in_one_rack(at):
    return configured(at.hosts, domain="rack")


def other_setting(at):
    return configured(at.hosts[2:], s3_domain="s3.example.com")


@contextlib.contextmanager
def lost_host(at):
    """Three replicas, and two hosts are left."""
    first, lost = at.hosts[0], at.hosts[-1]
    bucket = f"thrice-{len(at.hosts)}"
    first.weir("create", "-p", "ec.enabled=true", "-p", "ec.objsize_limit=-1", "-p", "ec.parity_slices=2", f"ais://{bucket}")
    for number in range(5):
        must(first, "PUT", f"/s3/{bucket}/{number}", b"x")
    lost.kill()
    until("the remedy", lambda: any("--lost" in each["action"] for each in first.top()["problems"]))
    remedy(at, "host_offline", r"cluster remove --lost \S+")
    yield
    WeirHost(at).start().ready()
    first.weir("cluster", "wait", "--timeout", 120)


@contextlib.contextmanager
def second_host(at):
    WeirHost(at).start().ready()
    yield
    WeirHost(at).start().ready()


# Disks.


def fill_bucket(host):
    for number in range(16):
        must(host, "PUT", f"/s3/plain/{number}", bytes([number + 1]) * 300_000)
    until("the objects are in their files", lambda: host.metric("weir_disk_unfiled") == 0)


def writers(host, clients=1):
    return asking(host, "PUT", [f"/s3/plain/busy-{number}" for number in range(16)], b"x", clients)


@contextlib.contextmanager
def disabled_disk(at):
    at.hosts[0].weir("mountpath", "disable", at.hosts[0].disk.path / "weir")
    yield
    remedy(at, "disk_out", "mountpath enable .*")


@contextlib.contextmanager
def frozen_disk(at):
    with writers(at.hosts[0]), at.hosts[0].disk.frozen():
        yield


@contextlib.contextmanager
def stuttering_disk(at):
    def stutter(ended):
        while not ended.wait(0.05):
            with at.hosts[0].disk.frozen():
                ended.wait(2.5)

    with background(stutter), writers(at.hosts[0], 8):
        yield


def full_disk(at):
    return at.hosts[0].disk.full()


@contextlib.contextmanager
def crowded_disk(at, percent=92):
    """Another program fills the disk."""
    filler, space = at.hosts[0].disk.path / "filler", os.statvfs(at.hosts[0].disk.path)
    run("fallocate", "-l", int((space.f_bavail - (1 - percent / 100) * space.f_blocks) * space.f_frsize), filler)
    yield
    filler.unlink()


@contextlib.contextmanager
def wiped_disk(at):
    host = at.hosts[0]
    with host.killed():
        for entry in (host.disk.path / "weir").iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
    yield
    restart(host)


@contextlib.contextmanager
def flipped_bytes(at):
    host = at.hosts[0]
    fill_bucket(host)
    path = next(path for path in host.disk.path.glob("weir/@ais/plain/%ob/*") if path.stat().st_size >= 300_000)
    with open(path, "r+b") as file:
        file.write(bytes(100_000))
    with asking(host, "GET", [f"/s3/plain/{path.name}"]):
        yield
    must(host, "DELETE", f"/s3/plain/{path.name}")
    restart(host)


@contextlib.contextmanager
def drain_without_room(at):
    host = at.hosts[0]
    fill_bucket(host)
    with host.disks[1].full():
        host.weir("mountpath", "disable", "--no-wait", host.disk.path / "weir")
        yield
    until("the disk is drained", lambda: any(disk["state"] == "out" for disk in host.top()["disks"]))
    host.weir("mountpath", "enable", host.disk.path / "weir")


@contextlib.contextmanager
def full_state_directory(at):
    with at.hosts[0].state.full(), asking(at.hosts[0], "GET", ["/s3/plain/absent"]):
        yield


# Origins and requests.


@contextlib.contextmanager
def unreachable_origin(at):
    host = at.hosts[0]
    at.origin.make("remote", "far", 1000)
    with host.dropping(f"tcp sport {at.origin.port}"), asking(host, "GET", ["/s3/remote/far"]):
        yield


@contextlib.contextmanager
def expired_key(at):
    at.origin.make("remote", "locked", 1000)
    with origin_with(at, key_seconds=1), asking(at.hosts[0], "GET", ["/s3/remote/locked"]):
        yield
    until("the origin takes the key", lambda: at.hosts[0].ask("GET", "/s3/remote/locked").status == 200)


@contextlib.contextmanager
def slow_origin(at):
    at.origin.make("slow")
    must(at.hosts[0], "HEAD", "/s3/slow")
    with origin_with(at, far_ms=900):
        assert cold_reads(at, "slow", "all/", 8) == {200}
    yield


@contextlib.contextmanager
def some_slow_reads(at):
    """Too few to blame the origin."""
    for prefix in "abcd":
        assert cold_reads(at, "remote", f"{prefix}/", 10) == {200}
    with origin_with(at, far_ms=1500):
        assert cold_reads(at, "remote", "slow/", 12) == {200}
    yield


@contextlib.contextmanager
def denying_origin(at):
    with origin_with(at, fail=403):
        assert cold_reads(at, "remote", "denied/", 12) == {503}
    yield


@contextlib.contextmanager
def rate_limit(at):
    host = at.hosts[0]
    host.weir("rate", "set", "operator", "--requests", 1)
    until("the limit holds", lambda: host.ask("GET", "/s3/plain/absent").status == 503)
    host.weir("rate", "rm", "operator")
    yield


@contextlib.contextmanager
def prefetch_of_an_absent_object(at):
    at.hosts[0].weir("prefetch", "s3://remote/warm", "--no-wait")
    yield
    at.origin.make("remote", "warm", 1000)
    at.hosts[0].weir("prefetch", "s3://remote/warm")


@contextlib.contextmanager
def denied_write_back(at):
    with at.gate.failing("denied"):
        must(at.hosts[0], "PUT", "/s3/remote/back/denied", b"x")
        yield
    until("the change arrives", lambda: ("PUT", "remote/back/denied") in at.gate.changes)


@contextlib.contextmanager
def held_write_back(at):
    with at.gate.closed():
        for number in range(9):
            must(at.hosts[0], "PUT", f"/s3/remote/back/{number}", b"x")
        yield


@contextlib.contextmanager
def denied_file(at):
    variables = {"WEIR_ENDPOINT": at.hosts[0].url, "AIS_CLIENT_CA": at.ca, "WEIR_TOKEN": at.token}
    with Mount("s3://remote", at.memory / "mount", "--write", environment=variables) as mount:
        with at.gate.failing("denied"):
            with contextlib.suppress(OSError):
                (mount / "weights").write_text("x")
            yield
        until("the mount retries", lambda: ("PUT", "remote/weights") in at.gate.changes)


@contextlib.contextmanager
def failing_provider(at):
    keys = at.provider.documents.pop("/keys")
    restart(at.hosts[0])
    yield
    at.provider.documents["/keys"] = keys


@contextlib.contextmanager
def short_certificate(at):
    host, etc = at.hosts[0], at.hosts[0].config.parent
    run("openssl", "req", "-x509", "-key", "tls.key", "-days", 2, "-subj", "/CN=short", "-CA", "ca.crt", "-CAkey", "ca.key",
        "-addext", f"subjectAltName=IP:{host.address}", "-addext", "basicConstraints=critical,CA:false", "-out", "tls.crt", cwd=etc)
    yield
    host.weir("certificate", "renew", "--config-dir", etc)


@contextlib.contextmanager
def damaged_key_file(at):
    path = at.hosts[0].config.with_name("tls.key")
    key = path.read_bytes()
    path.write_text("no key")
    yield
    path.write_bytes(key)


@dataclasses.dataclass(frozen=True)
class Row:
    scene: Callable
    fault: Callable
    severity: str
    # The number of the host that the problem names.
    host: int | None = None
    # Whether it counts the last minute. The scene then goes on, and awaits its end last.
    lingers: bool = False
    # The kinds that the scene has anyway.
    stays: tuple = ()


def requests(at):
    one_host(at)


def growing(at):
    one_host(at)


ROWS = {
    "host_offline": Row(three_hosts, frozen_host, "critical", 2),
    "no_quorum": Row(three_hosts, two_frozen_hosts, "critical"),
    "link_broken": Row(three_hosts, blocked_control_link, "warning", 2),
    "host_faulty": Row(three_hosts, blocked_data_port, "critical", 2),
    "clock_skew": Row(three_hosts, wrong_clock, "critical", 2),
    "no_lease": Row(three_hosts, cache_node_without_leader, "critical"),
    "configuration": Row(protected_hosts, other_setting, "warning"),
    "quorum_at_risk": Row(protected_hosts, two_hosts_in_one_rack, "warning"),
    "redundancy_at_risk": Row(protected_hosts, all_hosts_in_one_rack, "warning"),
    "underprotected": Row(protected_hosts, lost_host, "critical"),
    "disk_out": Row(two_disks, disabled_disk, "warning", 0),
    "disk_nearly_full": Row(two_disks, crowded_disk, "warning", 0),
    "disk_full": Row(two_disks, full_disk, "critical", 0),
    "job_stuck": Row(two_disks, drain_without_room, "warning"),
    "disk_damaged": Row(two_disks, flipped_bytes, "critical", 0),
    "disk_emptied": Row(two_disks, wiped_disk, "critical", 0),
    "disk_stalled": Row(two_disks, frozen_disk, "critical", 0),
    "panic": Row(one_clock, failing_system_call, "warning", 0),
    "clock_step": Row(one_clock, stepped_clock, "warning", 0),
    "disk_slow": Row(one_clock, stuttering_disk, "warning", lingers=True),
    "slow_requests": Row(requests, some_slow_reads, "warning", lingers=True),
    "origin_slow": Row(requests, slow_origin, "warning", lingers=True),
    "request_errors": Row(requests, denying_origin, "warning", lingers=True),
    "throttled": Row(requests, rate_limit, "warning", lingers=True),
    "job_failed": Row(requests, prefetch_of_an_absent_object, "warning"),
    "origin_credentials": Row(requests, expired_key, "critical"),
    "origin_down": Row(requests, unreachable_origin, "critical"),
    "write_back_blocked": Row(gated_host, denied_write_back, "critical"),
    "write_back_behind": Row(gated_host, held_write_back, "warning"),
    "mount_unsaved": Row(gated_host, denied_file, "critical"),
    "issuer_down": Row(gated_host, failing_provider, "critical"),
    "certificate_expiry": Row(growing, short_certificate, "warning", 0),
    "certificate_refused": Row(growing, damaged_key_file, "warning", 0),
    "totals_incomplete": Row(growing, full_state_directory, "warning"),
    "few_voters": Row(growing, second_host, "warning"),
    # The stored node has pending changes for an origin that is not there.
}
