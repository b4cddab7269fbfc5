"""Limits and withdrawals under load, and one key's worth of TLS records. It runs only by name:

    pytest ci/clients/access_counts.py -s -k "not records"      # two minutes
    pytest ci/clients/access_counts.py -s -k records            # 300 GiB through loopback

The tests print their figures, and assert only counts and bytes.
"""

import contextlib
import itertools
import json
import shutil
import ssl
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data
from harness.authority import Authority
from harness.node import binary
from harness.wire import CONTEXTS, Wire, once

GIB = 1 << 30


class Guarded:
    """A gateway and two targets that demand tokens."""

    def __init__(self, assemble):
        self.cluster = assemble("guarded", targets=2, tokens=True, token_key="k" * 64)
        self.ports = [node.port for node in self.cluster.nodes]
        self.admin = self.cluster.nodes[0].token()

    def weir(self, *words):
        command = [binary(), *words, "--json", "--endpoint", self.cluster.url, "--token", self.admin]
        return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)

    def user(self, name):
        self.weir("user", "add", name, "--read", "*")
        return self.cluster.nodes[0].token("--user", name)


@pytest.fixture(scope="module")
def guarded(assemble):
    made = Guarded(assemble)
    made.weir("create", "ais://data")
    assert once(made.ports[0], "PUT", "/data/o", b"x", bearer(made.admin)).status == 200
    return made


def bearer(token):
    return [("Authorization", f"Bearer {token}")] if token else []


@contextlib.contextmanager
def reading(ports, token, pause=0.0):
    """Reads one object at each port on one connection. Yields a list that gets the start and the status of each request."""
    stop, seen = threading.Event(), []

    def read(port):
        with Wire(port) as wire:
            while not stop.wait(pause):
                seen.append((time.monotonic(), wire.request("GET", "/data/o", headers=bearer(token)).status))

    with ThreadPoolExecutor(len(ports)) as pool:
        readers = [pool.submit(read, port) for port in ports]
        try:
            yield seen
        finally:
            stop.set()
    for reader in readers:
        reader.result()


@pytest.mark.parametrize("change", ["token revoke TOKEN", "user set USER --read ais://other", "user rm USER"])
def test_no_node_accepts_a_withdrawn_right(guarded, change):
    name = change.split()[1]
    token = guarded.user(name)
    with reading(guarded.ports, token, 0.001) as seen:
        time.sleep(1)
        begun = time.monotonic()
        guarded.weir(*change.replace("TOKEN", token).replace("USER", name).split())
        answered = time.monotonic()
        time.sleep(1)
    after = [status for at, status in seen if at > answered]
    last = max(at for at, status in seen if status == 200)
    print(f"\n{change}: last accepted {(last - begun) * 1e3:.0f} ms after the command began; {len(after)} refused after it")
    assert after and 200 not in after


def test_a_quota_with_64_writers(guarded):
    guarded.weir("create", "ais://limited")
    guarded.weir("quota", "set", "ais://limited", "--bytes", "1GiB")
    body, names, stored = data.content("quota", 256 << 10), itertools.count(), []

    def write(port):
        """Until ten writes in a row are refused, so that it has met the quota at every target."""
        refused = 0
        while refused < 10 and len(stored) * len(body) < 8 * GIB:
            with contextlib.suppress(ConnectionError):
                answer = once(port, "PUT", f"/limited/{next(names)}", body, bearer(guarded.admin))
                assert answer.status == 200 or b"QuotaExceeded" in answer.body, answer
                refused = 0 if answer.status == 200 else refused + 1
                stored.extend([time.monotonic()] * (answer.status == 200))

    begun = time.monotonic()
    with ThreadPoolExecutor(64) as pool:
        list(pool.map(write, itertools.islice(itertools.cycle(guarded.ports), 64)))
    [summary] = guarded.weir("summary", "ais://limited")
    assert GIB <= summary["bytes"] < 8 * GIB
    rate, above = GIB / (sorted(stored)[GIB // len(body) - 1] - begun), summary["bytes"] - GIB
    print(f"\nquota: {above / data.MIB:.0f} MiB above it, {above / rate:.2f} s of writes at {rate / data.MIB:.0f} MiB/s")
    guarded.weir("rmb", "--force", "ais://limited")


def test_a_rate_over_three_nodes(guarded):
    slowed, other = guarded.user("slowed"), guarded.user("other")
    guarded.weir("rate", "set", "slowed", "--requests", "500")
    with reading(guarded.ports * 4, slowed, 0.002) as seen, reading(guarded.ports, other, 0.002) as others:
        begun = time.monotonic() + 2
        time.sleep(12)
    statuses = [status for at, status in seen if begun <= at < begun + 10]
    print(f"\nrate of 500/s: {statuses.count(200) / 10}/s served of {len(statuses) / 10}/s; another user: {len(others)} served")
    assert set(statuses) == {200, 503} and {status for _, status in others} == {200}


def test_certificates_are_replaced_under_load(assemble, tmp_path):
    authority = Authority(tmp_path)
    cluster = assemble("replaced", targets=2, authority=authority, client_auth="required")
    ports = [node.port for node in cluster.nodes]
    assert [once(ports[0], "PUT", path, b"").status for path in ("/data", "/data/o")] == [200, 200]

    def presented():
        """The serial numbers of the nodes' certificates. Each node answers a request on a new connection."""
        serials = set()
        for port in ports:
            with Wire(port) as wire:
                assert wire.request("GET", "/data/o").status == 200
                serials.add(wire.socket.getpeercert()["serialNumber"])
        return serials

    def seconds_until(condition):
        begun = time.monotonic()
        while not condition():
            time.sleep(0.05)
        return time.monotonic() - begun

    def is_reported():
        return presented() and all(b"\nweir_certificate_refused 1" in once(port, "GET", "/metrics").body for port in ports)

    with reading(ports, "", 0.001) as seen:
        first = presented()
        authority.sign("node")
        replaced = seconds_until(lambda: not presented() & first)
        second = presented()
        shutil.copy(authority / "client.key", authority / "node.key")
        reported = seconds_until(is_reported)
        assert presented() == second
    print(f"\nnew certificate after {replaced:.0f} s, a wrong key reported after {reported:.0f} s; {len(seen)} requests")
    assert {status for _, status in seen} == {200}


@pytest.mark.timeout(3600)
def test_no_key_encrypts_too_many_records(start, tmp_path):
    node = start("records", authority=Authority(tmp_path))
    body = data.content("records", 16 * data.MIB)
    assert [once(node.port, "PUT", *what).status for what in (("/data", b""), ("/data/o", body))] == [200, 200]
    header, key_update, records = 0x100, 24, [0]

    def count(_socket, direction, _version, kind, message, _bytes):
        if direction == "read" and kind == header:
            records[-1] += 1
        elif direction == "read" and kind == 22 and message == key_update:
            records.append(0)

    context = CONTEXTS[node.port]
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # The documented property wraps each number in an enum, which takes longer than decrypting the record.
    ssl._ssl._SSLContext._msg_callback.__set__(context, count)
    got = bytearray(len(body))
    with Wire(node.port) as wire:
        for _ in range(300 * GIB // len(body)):
            wire.send(b"GET /data/o HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            head, rest = wire.socket.recv(1 << 15).split(b"\r\n\r\n", 1)
            got[:len(rest)], view = rest, memoryview(got)[len(rest):]
            while view:
                view = view[wire.socket.recv_into(view) or pytest.fail("the connection ended"):]
            assert head.startswith(b"HTTP/1.1 200") and got == body
    print(f"\n300 GiB on one connection, records for each key: {records}")
    # The records of the handshake have other keys.
    assert len(records) > 1 and max(records) <= 2**24 + 16
