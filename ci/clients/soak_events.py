"""The events of the soak test: gray failures, restarts, and a host that joins and is drained."""

import itertools
import random
import shutil
import time
from collections.abc import Iterator

from faults import WeirHost, run
from gray_rows import FOLLOWER, LEADER, SINGLE, is_whole
from harness.losses import until
from soak_site import SoakSite

# The other rows need faultdisk, whose log of all writes would fill the memory.
GRAY = [name for name, row in SINGLE.items() if not any(row.hosts)]
RESIZES = "join", "drain"
EVENTS = *GRAY, "restart", *RESIZES
# This limit only ends a wait that hangs.
RECOVERY_SECONDS = 300


def schedule(draw: random.Random) -> Iterator[str]:
    """Of five events, three are gray failures. None of those repeats before all have run."""
    gray, resizes = itertools.cycle(draw.sample(GRAY, len(GRAY))), itertools.cycle(RESIZES)
    while True:
        yield from draw.sample([*itertools.islice(gray, 3), "restart", next(resizes)], 5)


class Events:
    def __init__(self, soak: SoakSite, fault_seconds: float) -> None:
        self.soak, self.fault_seconds, self.random = soak, fault_seconds, soak.random("faulty hosts")

    def run(self, name: str) -> None:
        """Returns when the cluster has recovered."""
        soak = self.soak
        host = soak.hosts[self.random.choice((LEADER, FOLLOWER))]
        soak.report.say(f"event {name}" + ("" if name in RESIZES else f" at {host.address}"))
        with soak.report.event(name):
            if name == "join":
                self.join()
            elif name == "drain":
                self.drain()
            elif name == "restart":
                self.restart(host)
            else:
                if SINGLE[name].faulty == LEADER:
                    host = self.elect(host)
                else:
                    soak.endpoint.lead()
                with SINGLE[name].fault(host):
                    time.sleep(self.fault_seconds)
            self.await_recovery()
            soak.report.say(f"recovered from {name}")
        # A node exits by design if it cannot write its Raft log.
        if name == "dir_full":
            host.restarts = 0

    def elect(self, host: WeirHost) -> WeirHost:
        """Returns the new leader. Only three of four hosts vote, so it may be the other host that gets faults."""
        try:
            host.lead()
        except AssertionError as error:
            if "does not vote" not in str(error):
                raise
            [host] = [self.soak.hosts[at] for at in (LEADER, FOLLOWER) if self.soak.hosts[at] is not host]
            self.soak.report.say(f"that host does not vote, so the fault goes to {host.address}")
            host.lead()
        return host

    def await_recovery(self) -> None:
        for host in self.soak.hosts:
            host.ready()
        deadline = time.monotonic() + RECOVERY_SECONDS
        while not is_whole(self.soak.at):
            assert time.monotonic() < deadline, f"no recovery after {RECOVERY_SECONDS} s: {self.soak.endpoint.top()['problems']}"
            time.sleep(2)
        self.soak.endpoint.weir("cluster", "wait", "--timeout", RECOVERY_SECONDS)

    def restart(self, host: WeirHost) -> None:
        process = host.process
        process.terminate()
        try:
            assert process.wait(RECOVERY_SECONDS) == 0, f"expected status 0 after SIGTERM, got {process.returncode}"
        finally:
            host.kill()
            host.start()

    def join(self) -> None:
        self.soak.hosts.append(WeirHost(self.soak.at).start())

    def drain(self) -> None:
        """Removes the host that has joined, by the steps of the operations guide."""
        endpoint, host = self.soak.endpoint, self.soak.hosts.pop(3)

        def nodes() -> dict[str, dict[str, str]]:
            return {node["role"]: node for node in endpoint.top()["nodes"] if f"{host.address}:" in node["address"]}

        ids = {role: node["id"] for role, node in nodes().items()}
        endpoint.lead()
        endpoint.weir("cluster", "remove", ids["target"])
        until("the drained host stops", lambda: host.process.poll() == 0, RECOVERY_SECONDS)
        until("its gateway is offline", lambda: nodes()["gateway"]["state"] == "away")
        endpoint.weir("cluster", "remove", "--lost", ids["gateway"])
        shutil.rmtree(host.disk.path / "weir")
        run("sync", "--file-system", host.disk.path)
        run("fstrim", host.disk.path)
