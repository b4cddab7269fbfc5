"""The faults that test_gray_failures.py judges.

Host 0 leads, the client uses host 1, and host 2 is the other follower.
"""

import contextlib
import dataclasses
import resource
import socket
from collections.abc import Callable

from faults import CONTROL, DATA, PUBLIC, background
from gray_calls import BUCKETS, Job
from harness.wire import Closed

LEADER, CLIENT, FOLLOWER = 0, 1, 2
# The kinds of objects whose reads and writes survive any single fault.
READS, WRITES = ("cached", "cold", "through", "back", "protected"), ("back", "protected")


@dataclasses.dataclass(frozen=True)
class Row:
    title: str
    # Takes the faulty host, and returns the fault as a context manager.
    fault: Callable
    faulty: int = FOLLOWER
    hosts: tuple = ({}, {}, {})
    # The kinds of calls that must not fail.
    reads: tuple = READS
    writes: tuple = WRITES
    # Whether `weir top` must name the faulty host.
    is_named: bool = True

    def promises(self, call):
        return call.kind in (self.writes if call.is_write else self.reads)


@contextlib.contextmanager
def together(*faults):
    with contextlib.ExitStack() as stack:
        for fault in faults:
            stack.enter_context(fault)
        yield


def repeating(host, method, request, pause, clients=1):
    """Each client sends `request(number)` again and again. The answers are not judged."""
    def send(ended):
        for number in range(300):
            with contextlib.suppress(OSError, Closed):
                host.ask(method, *request(number), timeout=5)
            if ended.wait(pause):
                return

    return background(send, clients)


def with_new_buckets(host, fault):
    """Some faults show only when the Raft log grows."""
    def creation(number):
        return f"/v1/buckets/new-{number}?provider=ais", {"action": "create-bck"}

    return together(fault, repeating(host.site.hosts[CLIENT], "POST", creation, 10))


def full_state(host):
    """The state file has free pages. Jobs with long lists of keys use them up within seconds."""
    def eviction(_):
        keys = [f"absent/{number}" + f"/{'k' * 200}" * 4 for number in range(40)]
        return "/v1/buckets/remote?provider=aws", {"action": "evict-listrange", "value": {"objnames": keys}}

    return together(host.state.full(), repeating(host.site.hosts[CLIENT], "DELETE", eviction, 1))


def jobs_on_slow_syncs(host, seconds):
    """16 clients each begin a prefetch every second, while the state directories of all hosts are slow."""
    def prefetch(_):
        return "/v1/buckets/remote?provider=aws", {"action": "prefetch-listrange", "value": {"objnames": ["cached/00000000"]}}

    return together(repeating(host, "POST", prefetch, 1, 16), *(each.state.slow_syncs(seconds) for each in host.site.hosts))


@contextlib.contextmanager
def silent_connections(host):
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with together(*(socket.create_connection((host.site.hosts[CLIENT].address, PUBLIC)) for _ in range(1000))):
        yield


SLOW_STATE = ({"served": ["state"]},) * 3
SINGLE = {
    "follower_killed": Row("follower killed", lambda host: host.killed()),
    "leader_killed": Row("leader killed", lambda host: host.killed(), LEADER),
    "follower_frozen": Row("follower frozen", lambda host: host.frozen()),
    "leader_frozen": Row("leader frozen", lambda host: host.frozen(), LEADER),
    "stutter": Row("follower stops 4 s in 5", lambda host: host.stuttering()),
    "data_port": Row("one data port blocked", lambda host: host.blocked(DATA)),
    "leader_control_port": Row("leader's control port blocked", lambda host: host.blocked(CONTROL), LEADER),
    "follower_control_port": Row("follower's control port blocked, new buckets",
                                 lambda host: with_new_buckets(host, host.blocked(CONTROL))),
    "deaf_leader": Row("one-way partition: nobody can call the leader", lambda host: host.blocked(PUBLIC, CONTROL, DATA), LEADER),
    "mute_follower": Row("one-way partition: a follower can call nobody", lambda host: host.mute()),
    "one_link": Row("one-way partition: the client's host cannot call a follower",
                    lambda host: host.blocked(PUBLIC, CONTROL, DATA, source=host.site.hosts[CLIENT])),
    "follower_dir_hangs": Row("follower's `dir` hangs, new buckets", lambda host: with_new_buckets(host, host.state.frozen())),
    "leader_dir_hangs": Row("leader's `dir` hangs, new buckets", lambda host: with_new_buckets(host, host.state.frozen()), LEADER),
    "dir_full": Row("one `dir` full, jobs", full_state),
    "disk_writes_hang": Row("one disk's writes hang", lambda host: host.disk.frozen()),
    "disk_hangs": Row("one disk's reads and writes hang", lambda host: host.disk.hanging(), hosts=({}, {}, {"served": ["disk"]})),
    "disk_full": Row("one disk full", lambda host: host.disk.full()),
    "origin_hangs": Row("origin hangs", lambda host: host.site.origin_hanging(), reads=("cached", "protected", "plain"),
                        writes=("protected", "plain"), is_named=False),
    "jobs_300ms": Row("jobs, flushes of 0.3 s", lambda host: jobs_on_slow_syncs(host, 0.3), LEADER, SLOW_STATE, is_named=False),
    "jobs_700ms": Row("jobs, flushes of 0.7 s", lambda host: jobs_on_slow_syncs(host, 0.7), LEADER, SLOW_STATE, is_named=False),
    "silent_connections": Row("1,000 silent connections", silent_connections, is_named=False),
}
NO_QUORUM = {"reads": ("cached", "cold"), "writes": (), "is_named": False}
DOUBLE = {
    "two_killed": Row("two hosts killed", lambda host: together(host.killed(), host.site.hosts[LEADER].killed()), **NO_QUORUM),
    "two_frozen": Row("two hosts frozen", lambda host: together(host.frozen(), host.site.hosts[LEADER].frozen()), **NO_QUORUM),
    "quorum_frozen": Row("two of three gateways frozen, all targets up", lambda host: together(*(h.frozen() for h in host.site.hosts[3:])),
                         hosts=({}, *[{"role": "target"}] * 2, *[{"role": "gateway"}] * 2),
                         **NO_QUORUM | {"reads": ("cached", "cold", "protected", "plain")}),
}
ROWS = SINGLE | DOUBLE


def weir_job(at, row, kinds):
    """Starts the hosts of a row, and prepares a job whose downloads come from the faulty host. Each host owns open uploads."""
    hosts = at.start_weir(row.hosts)
    hosts[LEADER].weir("cache", "set", "s3://remote/back/", "--write-back")
    job = Job(hosts[CLIENT], kinds)
    for kind in sorted({"cached", "protected"} & set(kinds)):
        job.store_download(kind, hosts[row.faulty].owned_key(BUCKETS[kind], f"{kind}/download-"))
    for kind in sorted(set(row.writes) & set(WRITES) & set(kinds)):
        for host in hosts:
            job.begin_upload(kind, host.owned_key(BUCKETS[kind], f"{kind}/upload-"))
    hosts[LEADER].lead()
    return job


def problems_of(top, host):
    """The problems in the output of `weir top` that name a host. A failed job, an origin's last failure and waits are only history."""
    history = ("Job ", "Origin ", "Slow ")
    return [each for each in top["problems"] if host.address in each["problem"] and not each["problem"].startswith(history)]


def is_whole(at):
    """Whether every node and disk is in service."""
    top = at.hosts[CLIENT].top()
    are_ok = all(part["state"] == "ok" for part in top["nodes"] + top["disks"])
    return top["cluster"]["has_leader"] and are_ok and not any(problems_of(top, host) for host in at.hosts)
