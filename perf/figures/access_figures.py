"""The cost of TLS and of the audit log. It needs `wrk` and two idle cores, takes two minutes, and runs only by name:

    pytest perf/figures/access_figures.py -s

The node has the first core and the client the second. The tests print medians with their ranges, and assert only counts.

Aims: HTTPS sends 2 GB per CPU second, and 1.5 times that with kTLS. Small GETs keep 0.8 of their rate with HTTPS, and 0.97 with
the audit log. Idle connections raise the p99 by at most a fifth.
"""

import contextlib
import json
import os
import re
import resource
import socket
import subprocess

import pytest
from harness import data
from harness.authority import Authority
from harness.cluster import Cluster
from harness.figures import say
from harness.programs import program
from harness.wire import metric, once

ROUNDS = 3
SECONDS = int(os.environ.get("WEIR_SECONDS", "5"))
SIZES = {"4K": 4096, "1M": data.MIB}
SERVER_CPU, CLIENT_CPU = sorted(os.sched_getaffinity(0))[0], sorted(os.sched_getaffinity(0))[-1]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


def pin(node):
    for thread in os.listdir(f"/proc/{node.pid}/task"):
        os.sched_setaffinity(int(thread), {SERVER_CPU})


def filled(start, name, **options):
    """A node with one object of each size. All its threads share one core."""
    node = start(name, mountpaths=1, shards=1, buffers=512, **options)
    pin(node)
    return fill(node, [("Authorization", f"Bearer {node.token()}")] if options.get("tokens") else [])


def fill(node, headers):
    node.headers = headers
    assert once(node.port, "PUT", "/figures", headers=node.headers).status == 200
    for key, size in SIZES.items():
        assert once(node.port, "PUT", f"/figures/{key}", data.content(key, size), node.headers).status == 200
    return node


def wrk(node, key, connections):
    """GETs of one object: their number, their rate, their p99 in microseconds, and the node's CPU seconds for each."""
    command = ["taskset", "-c", str(CLIENT_CPU), program("wrk"), "-t1", f"-c{connections}", f"-d{SECONDS}s", "--latency",
               "--timeout", "30s", *(f"-H{name}: {value}" for name, value in node.headers), f"{node.url}/figures/{key}"]
    before = node.cpu_seconds()
    said = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    assert "Non-2xx" not in said and "Socket errors" not in said, said
    count = int(re.search(r"(\d+) requests in", said)[1])
    p99, unit = re.search(r"99%\s+([\d.]+)(\w+)", said).groups()
    return {"count": count, "rate": float(re.search(r"Requests/sec:\s+([\d.]+)", said)[1]),
            "p99": float(p99) * {"us": 1, "ms": 1e3, "s": 1e6}[unit], "cpu": (node.cpu_seconds() - before) / count}


def test_https_beside_http(start, authority):
    plain, secured = filled(start, "plain"), filled(start, "secured", authority=authority, tls={"kernel": "never"})
    large = [wrk(secured, "1M", 16) for _ in range(ROUNDS)]
    say("HTTPS, 1 MiB: GB/s", (run["rate"] * data.MIB / 1e9 for run in large))
    say("HTTPS, 1 MiB: GB per CPU second of the node", (data.MIB / run["cpu"] / 1e9 for run in large))
    pairs = [(wrk(plain, "4K", 16), wrk(secured, "4K", 16)) for _ in range(ROUNDS)]
    say("HTTP, 4 KiB: requests/s", (http["rate"] for http, _ in pairs))
    say("HTTPS to HTTP, 4 KiB: requests/s", (https["rate"] / http["rate"] for http, https in pairs))
    say("HTTPS to HTTP, 4 KiB: requests per CPU second of the node", (http["cpu"] / https["cpu"] for http, https in pairs))


def test_the_kernel_beside_user_space(start, authority):
    own, kernel = (filled(start, wish, authority=authority, tls={"kernel": wish}) for wish in ("never", "always"))
    if not metric(kernel.port, "weir_tls_kernel_connections_total"):
        pytest.skip("the kernel has no TLS")
    for key in SIZES:
        ratios = (wrk(own, key, 16)["cpu"] / wrk(kernel, key, 16)["cpu"] for _ in range(ROUNDS))
        say(f"kTLS to user space, {key}: bytes per CPU second of the node", ratios)


def test_relayed_reads_with_tls_between_nodes(tmp_path):
    """S3 GETs through a gateway. It shares the first core with the target."""
    with contextlib.ExitStack() as running:
        gateways = []
        for mode in ("off", "required"):
            cluster = Cluster(tmp_path / mode, targets=1, mountpaths=1, shards=1, buffers=512, intra_tls=mode)
            running.callback(cluster.stop)
            cluster.start()
            for node in cluster.nodes:
                pin(node)
            gateways.append(fill(cluster.gateways[0], []))
        for key in SIZES:
            pairs = [[wrk(gateway, key, 16)["rate"] for gateway in gateways] for _ in range(ROUNDS)]
            say(f"intra_tls required to off, {key}: requests/s", (secured / plain for plain, secured in pairs))


def test_clients_beside_connections_that_say_nothing(start, authority):
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    node, ratios, stayed = filled(start, "besieged", authority=authority), [], []

    def is_open(connection):
        try:
            connection.recv(1, socket.MSG_DONTWAIT)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    for _ in range(ROUNDS):
        alone = wrk(node, "4K", 16)
        silent = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(10_000)]
        # A tenth of them begin a handshake and do not end it.
        for connection in silent[::10]:
            connection.sendall(bytes([22, 3, 1, 2, 0, 1]))
        ratios.append(wrk(node, "4K", 16)["p99"] / alone["p99"])
        stayed.append(sum(map(is_open, silent)))
        for connection in silent:
            connection.close()
        assert once(node.port, "GET", "/v1/health").status == 200
    say("p99 beside 10,000 silent connections, to p99 without them", ratios)
    say("silent connections that were open to the end", stayed)


def test_the_audit_log_of_all_requests(start):
    without = filled(start, "unaudited", tokens=True)
    audited = filled(start, "audited", tokens=True, audit={"log": "all", "file_mib": 64, "files": 64})
    pairs = [(wrk(without, "4K", 64), wrk(audited, "4K", 64)) for _ in range(ROUNDS)]
    say("without an audit log, 4 KiB: requests/s", (off["rate"] for off, _ in pairs))
    say("with the log of all requests, to without: requests/s", (on["rate"] / off["rate"] for off, on in pairs))
    say("the log's CPU time for a request, us", ((on["cpu"] - off["cpu"]) * 1e6 for off, on in pairs))
    audited.stop()
    signature = audited.headers[0][1].rsplit(".", 1)[1].encode()
    lines = left_out = 0
    for path in (audited.state / "audit").iterdir():
        text = path.read_bytes()
        assert signature not in text and json.loads(text.splitlines()[-1])
        lines += text.count(b'"method":"GET"')
        left_out += sum(map(int, re.findall(rb'"left_out":(\d+)', text)))
    print(f"\nlines: {lines}; left out: {left_out}; secrets: 0")
    assert lines + left_out >= sum(on["count"] for _, on in pairs)
