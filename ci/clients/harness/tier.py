"""A client of one remote bucket, which also knows what the bucket's origin has sent."""

import contextlib
import json
import urllib.parse

from . import data
from .node import weir
from .readers import wait_for
from .wire import once


def ask(port, method, target, body=None, headers=()):
    """The answer after a redirect, if there is one."""
    answer = once(port, method, target, body, headers)
    if answer.status in (301, 307):
        there = urllib.parse.urlsplit(answer.header("location"))
        answer = once(there.port or port, method, f"{there.path}?{there.query}", body, headers)
    return answer


def with_ttl(server, ttl: str = "1m"):
    """Gives a node or a cluster a default TTL, and returns it. Its warm reads then send nothing, and show an outdated cached object."""
    weir(server.url, "cache", "default", ttl)
    return server


class Tier:
    """The bucket `bucket` of `origin`, through the node at `port`."""

    def __init__(self, port, origin, bucket):
        self.port, self.origin, self.bucket = port, origin, bucket
        origin.make(bucket)

    def make(self, name, size, seed=None):
        """Writes an object at the origin. Its ETag is its seed, which is its name unless one is given."""
        self.origin.make(self.bucket, name, size, seed=seed or name, etag=seed or name)

    def s3(self, method, name, body=None, **headers):
        fields = [(key.replace("_", "-"), value) for key, value in headers.items()]
        return once(self.port, method, f"/s3/{self.bucket}/{name}", body, fields)

    def ais(self, method, name, query="", body=None, headers=()):
        return ask(self.port, method, f"/v1/objects/{self.bucket}/{name}?provider=aws{query}", body, headers)

    def read(self, name, start, length, seed=None, **headers):
        """Reads a range, and checks its bytes."""
        answer = self.s3("GET", name, Range=f"bytes={start}-{start + length - 1}", **headers)
        assert answer.status == 206, answer
        assert answer.body == data.content(seed or name, length, start), (name, start, length)

    def cached(self, name):
        """How many bytes of the object the cluster has in blocks, or "whole"."""
        head = self.ais("HEAD", name)
        return "whole" if head.header("ais-present") == "true" else int(head.header("weir-cached-bytes", 0))

    def wait_until_cached(self, name, amount):
        wait_for(lambda: self.cached(name) == amount)

    def evict(self, name):
        order = json.dumps({"action": "evict-listrange", "name": f"{self.bucket}/{name}"}).encode()
        return self.ais("DELETE", name, body=order)

    def rule(self, **settings):
        answer = ask(self.port, "PUT", "/v1/cache", json.dumps({"bucket": f"s3://{self.bucket}", **settings}).encode())
        assert answer.status == 200, answer

    @contextlib.contextmanager
    def counting(self):
        """Yields a dictionary that gets the origin's GETs, HEADs and object bytes at the end."""
        self.origin.reset()
        seen = {}
        yield seen
        counts = self.origin.counts()
        seen.update(gets=counts["get_total"], heads=counts["heads"], bytes=counts["bytes"])
