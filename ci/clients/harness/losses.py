"""A cluster with a protected bucket, whose targets are killed, erased and replaced."""

import contextlib
import json
import os
import shutil
import subprocess
import threading
import time
import urllib.parse

from .cluster import Cluster
from .files import found
from .node import binary
from .repeats import During, repeat
from .wire import Closed, Wire, metric, once

# The `ec` properties of each scheme, and the targets that it needs.
SCHEMES = {
    "2 copies": ({"objsize_limit": -1, "parity_slices": 1}, 2),
    "3 copies": ({"objsize_limit": -1, "parity_slices": 2}, 3),
    "2+1": ({"objsize_limit": 0, "data_slices": 2, "parity_slices": 1}, 4),
    "3+2": ({"objsize_limit": 0, "data_slices": 3, "parity_slices": 2}, 6),
    "4+2": ({"objsize_limit": 0, "data_slices": 4, "parity_slices": 2}, 7),
}
# Clusters of several threads start one after the other. Otherwise their nodes are not ready in time.
STARTING = threading.Lock()


def until(what, condition, seconds=120):
    """The first true value of `condition`. A node that does not answer counts as false."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if value := condition():
                return value
        except (OSError, Closed):
            pass
        time.sleep(0.1)
    raise AssertionError(f"not after {seconds} s: {what}")


class Losses(Cluster):
    """One gateway, and targets with one mountpath each unless told otherwise. The bucket is `b`.

    With `tmpfs_mib`, each mountpath is a file system of that size. It has small journals, so a new target starts quickly.
    """

    def __init__(self, base, scheme, targets=None, racks=0, tmpfs_mib=0, **more):
        self.ec, least = SCHEMES[scheme]
        with STARTING:
            super().__init__(base, targets=targets or least + 1, **{"mountpaths": 1, **more})
        self.base, self.gateway, self.settled_processes = base, self.gateways[0].port, None
        self.mounts = [disk for target in self.targets for disk in target.mountpaths if tmpfs_mib]
        for disk in self.mounts:
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={tmpfs_mib}m", "tmpfs", disk], check=True)
        for number, target in enumerate(self.targets if racks else []):
            target.config.write_text(f'domain = "rack-{number % racks}"\n{target.config.read_text()}')

    def __enter__(self):
        try:
            with STARTING:
                self.start()
            self.settled_processes = self.processes()
            self.create("b", {"ec": {"enabled": True, **self.ec}})
            self.settled()
        except BaseException:
            self.__exit__(True)
            raise
        return self

    def __exit__(self, failure, *_):
        for node in self.nodes:
            if node.process and node.process.poll() is None:
                node.kill9()
        for disk in self.mounts:
            subprocess.run(["umount", "--lazy", disk], check=True)
        if not failure:
            shutil.rmtree(self.base)

    def attempt(self, method, target, body=None, headers=(), wire=None):
        """The answer to one request, after its redirect."""
        body = json.dumps(body).encode() if isinstance(body, dict) else body
        answer = (wire.request if wire else lambda *a: once(self.gateway, *a))(method, target, body, headers)
        if answer.status in (301, 307):
            there = urllib.parse.urlsplit(answer.header("location"))
            answer = once(there.port, method, f"{there.path}?{there.query}", body, headers)
        return answer

    def ask(self, method, target, body=None, headers=(), wire=None):
        """The first answer other than 503, after redirects."""
        return repeat(f"{method} {target}", lambda: self.attempt(method, target, body, headers, wire), self.during)

    def processes(self):
        return [node.runs() and node.pid for node in self.nodes]

    def during(self):
        """A process that ends or starts disturbs the cluster until `bring_back` has seen it settle."""
        return During.CALM if self.processes() == self.settled_processes else During.KILL

    def must(self, method, target, body=None, headers=(), wire=None):
        """Like `ask`, for a request that must succeed."""
        answer = self.ask(method, target, body, headers, wire)
        assert answer.status < 300, (method, target, answer)
        return answer

    def weir(self, *words):
        """The output of a `weir` command."""
        return subprocess.run([binary(), *words, "--endpoint", self.url], stdout=subprocess.PIPE, check=True).stdout

    def wire(self):
        return Wire(self.gateway)

    def create(self, bucket, props=None):
        """Without `props` it has a single copy. An attempt that was answered with 503 may have created it, so 409 counts too."""
        props = props or {"ec": {"enabled": False}, "mirror": {"enabled": False}}
        answer = self.ask("POST", f"/v1/buckets/{bucket}?provider=ais", {"action": "create-bck", "value": props})
        assert answer.status in (200, 409), answer

    def ids(self):
        """The IDs of the targets on the map, by port."""
        targets = json.loads(self.must("GET", "/v1/daemon?what=smap").body)["tmap"]
        return {int(target["public_net"]["daemon_port"]): name for name, target in targets.items()}

    def owner(self, name, bucket="b"):
        port = urllib.parse.urlsplit(once(self.gateway, "HEAD", f"/v1/objects/{bucket}/{name}").header("location")).port
        return next(target for target in self.targets if target.port == port)

    def erase(self, targets):
        """Kills targets, and erases their state and their disks. Returns their IDs."""
        ids = self.ids()
        for target in targets:
            target.kill9()
        for entry in [e for target in targets for d in (target.state, *target.mountpaths) for e in d.iterdir()]:
            (shutil.rmtree if entry.is_dir() else os.unlink)(entry)
        return [ids[target.port] for target in targets]

    def give_up(self, ids):
        """Removes targets from the map, as soon as the cluster has noticed that they are silent."""
        for name in ids:
            until(f"{name} is removed", lambda name=name: self.remove(name))

    def remove(self, name):
        """Whether a target is off the map. A removal that got 503 may have happened, and its repetition is then refused."""
        answer = self.ask("PUT", "/v1/cluster", {"action": "rm-unsafe", "value": {"sid": name}})
        return answer.status == 200 or name not in self.ids().values()

    def bring_back(self, targets, seconds=120):
        """Starts targets, and waits until every object has its whole scheme."""
        for target in targets:
            target.launch()
        self.wait()
        self.settled(seconds)
        if all(self.processes()):
            self.settled_processes = self.processes()

    def settled(self, seconds=120):
        until("the replicas are in sync", lambda: metric(self.gateway, "weir_replicas_settled") == 1, seconds)

    def files(self):
        """The size and the used bytes of each object, stub and slice, by path."""
        sizes = {}
        for path in found((disk for target in self.targets for disk in target.mountpaths), "@ais/**/%ob/**/*"):
            with contextlib.suppress(FileNotFoundError):
                if path.is_file():
                    stat = path.stat()
                    sizes[path] = stat.st_size, stat.st_blocks * 512
        return sizes
