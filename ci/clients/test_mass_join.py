"""Hosts that start together all join, also while the leader is short of CPU."""

import json
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from harness.cluster import Member
from harness.losses import until
from harness.node import weir
from harness.ports import free_port
from harness.wire import once

HOSTS = int(os.environ.get("WEIR_HOSTS", "36"))
CACHE_NODES = 2
JOIN_SECONDS_MAX = 600
# The default period of a cgroup's CPU quota.
PERIOD_SECONDS = 0.1


@pytest.fixture
def nodes(scratch: Callable[[str], Path]) -> Iterator[list[Member]]:
    """Hosts and then cache nodes, with TLS between them. The first one is their only seed."""
    base = scratch("join")
    (base / "secret").write_text("the secret of a test's cluster\n")
    ports = [(free_port(), free_port()) for _ in range(HOSTS + CACHE_NODES)]
    made = [
        Member(base / f"n{at}", "both" if at < HOSTS else "cache", [f"127.0.0.1:{ports[0][0]}"], base / "secret", own,
               mountpaths=1, shards=1, buffers=32, intra_tls="required")
        for at, own in enumerate(ports)
    ]
    yield made
    for node in made:
        if node.runs():
            node.kill9()


def throttle(node: Member, share: float) -> None:
    """Lets the node run for this share of one period. Unlike a cgroup, signals need no root."""
    time.sleep(PERIOD_SECONDS * share)
    os.kill(node.pid, signal.SIGSTOP)
    time.sleep(PERIOD_SECONDS * (1 - share))
    os.kill(node.pid, signal.SIGCONT)


@pytest.mark.big
@pytest.mark.parametrize("share", [1, 0.1])
def test_hosts_that_start_together_all_join(nodes: list[Member], share: float) -> None:
    leader, *others = nodes
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})
    try:
        leader.start()
    finally:
        os.sched_setaffinity(0, cores)
    ended = threading.Event()

    def starve() -> None:
        while share < 1 and not ended.is_set():
            throttle(leader, share)

    def is_ready(node: Member) -> bool:
        assert node.runs(), node.log()
        return bool(node.answers())

    starver, begin = threading.Thread(target=starve), time.monotonic()
    starver.start()
    try:
        for node in others:
            node.launch()
        until("all nodes are ready", lambda: all(map(is_ready, nodes)), JOIN_SECONDS_MAX)
    finally:
        ended.set()
        starver.join()
    print(f"{HOSTS} hosts joined in {time.monotonic() - begin:.1f} s; the leader had {share} of a core")
    weir(leader.url, "create", "ais://joined")
    smap = json.loads(once(leader.port, "GET", "/v1/daemon?what=smap").body)
    assert (len(smap["pmap"]), len(smap["tmap"])) == (len(nodes), HOSTS)
    assert "joined" in weir(nodes[-1].url, "ls")
