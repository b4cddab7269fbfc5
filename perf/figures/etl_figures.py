"""Figures of transformers (ETL) on a gateway and three targets. It runs only by name, in the environment of SDK 1.26.0:

    pytest perf/figures/etl_figures.py -s

The tests print their figures, and assert only counts and bytes. perf/reports/etl has the results.

Aims: 0.8 of the rate of the same servers asked directly. A class is 5 times as fast as an HTTP server. No transformer raises the
p99 of plain GETs by more than half.
"""

import contextlib
import json
import multiprocessing
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import textwrap
import threading
import time

import etl_calls as etl
import pytest
from aistore.sdk import Client
from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer
from harness import data
from harness.figures import say, timed
from harness.node import cpu_seconds
from harness.ports import free_port
from harness.readers import wait_for
from harness.wire import Closed

ROUNDS = 3
SECONDS = 1.5
# Objects that each transformer works on at a time, on each target. There are as many clients for each target.
WORKERS = 2
ECHO = """
    import sys, uvicorn
    from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer

    class Echo(FastAPIServer):
        def transform(self, data, *_):
            return data

    uvicorn.run(Echo().app, port=int((sys.argv[1:] or [8000])[0]), access_log=False, log_level="warning")
"""
# Every one of these ends by itself.
BOMBS = """
    import os, time

    def transform_stream(reader, path, args):
        if args == "processor":
            end = time.monotonic() + 1
            while time.monotonic() < end:
                pass
        elif args == "memory":
            kept = [b"x" * (1 << 20) for _ in range(1024)]
        elif args == "fork":
            try:
                for _ in range(1500):
                    os.posix_spawn("/bin/sleep", ["sleep", "20"], {})
            finally:
                os._exit(1)
        elif args == "output":
            yield from [bytes(1 << 20)] * 1024
        elif args == "sleep":
            time.sleep(5)
        elif args == "kill":
            os.kill(1, 15)
        yield b"end"
"""


@pytest.fixture(scope="module")
def cluster(assemble):
    made = assemble("etl-figures", mountpaths=1, etl=etl.SETTINGS | {"workers": WORKERS, "memory_mib": 512, "result_mib": 64})
    etl.create(made, "src")
    # One name of each target.
    made.names = {etl.owner(made, f"src/{n}"): f"src/{n}" for n in range(40)}
    for name in made.names.values():
        etl.put(made, name, b"a")
    made.target, made.name = next(iter(made.names.items()))
    return made


def family(pid):
    """A process and all below it."""
    with contextlib.suppress(OSError):
        yield pid
        for children in pathlib.Path(f"/proc/{pid}/task").glob("*/children"):
            for child in children.read_text().split():
                yield from family(int(child))


def client(port, request, size):
    """Repeats a request for SECONDS, and follows redirects. Returns the number of answers."""
    links, buffer = {}, memoryview(bytearray(2 * data.MIB))

    def exchange(port, request):
        link = links.get(port) or links.setdefault(port, socket.create_connection(("127.0.0.1", port)))
        link.sendall(request)
        have = link.recv_into(buffer)
        head = bytes(buffer[: min(have, 2048)]).split(b"\r\n\r\n")[0]
        length = int(re.search(rb"(?i)content-length: (\d+)", head)[1])
        while have < len(head) + 4 + length:
            have += link.recv_into(buffer) or pytest.fail("closed")
        if to := re.search(rb"(?i)location: http://[^:]*:(\d+)(\S+)", head):
            return exchange(int(to[1]), b"GET %s HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n" % to[2])
        assert head.startswith(b"HTTP/1.1 200") and length == size, head

    count, began = 0, time.monotonic()
    while time.monotonic() < began + SECONDS:
        exchange(port, request)
        count += 1
    return count


def rate(requests, size, pids):
    """Requests per second, and microseconds of processor time for each in the groups of processes."""
    before = [sum(map(cpu_seconds, group)) for group in pids]
    with multiprocessing.get_context("fork").Pool(len(requests) * WORKERS) as pool:
        count = sum(pool.starmap(client, [(*request, size) for request in requests] * WORKERS, 1))
    return count / SECONDS, [round((sum(map(cpu_seconds, group)) - was) * 1e6 / count) for group, was in zip(pids, before, strict=True)]


@pytest.fixture
def direct():
    """As many servers as there are targets, outside Weir."""
    ports = [free_port() for _ in range(3)]
    env = os.environ | {"AIS_TARGET_URL": "unused"}
    servers = {port: subprocess.Popen([sys.executable, "-c", textwrap.dedent(ECHO), str(port)], env=env) for port in ports}

    def listens(port):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        wait_for(lambda: all(map(listens, ports)), 120)
        yield servers
    finally:
        for server in servers.values():
            server.kill()
            server.wait()


def test_echo(cluster, direct):
    def reads(name, gateway=False):
        line = "GET %s HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
        prefix = "/v1/objects" if gateway else "/s3"
        return [((cluster.gateways[0] if gateway else target).port, (line % f"{prefix}/{object_}?etl_name={name}").encode())
                for target, object_ in cluster.names.items()]

    with etl.defined(cluster, "etl-server", etl.server(ECHO)), Client(cluster.url).etl("etl-class") as transformer:

        @transformer.init_class()
        class Echo(FastAPIServer):
            def transform(self, data, *_):
                return data

        nodes = [node.pid for node in cluster.nodes]
        below = [pid for node in nodes for pid in family(node) if pid != node]
        python = [pid for pid in below if b"__etl" not in pathlib.Path(f"/proc/{pid}/cmdline").read_bytes()]
        pids = [nodes, [pid for pid in below if pid not in python], python + [server.pid for server in direct.values()]]
        for size in (4096, data.MIB):
            body = data.content(1, size)
            for name in cluster.names.values():
                etl.put(cluster, name, body)
            put = b"PUT /src/a?etl_args= HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n" % size + body
            ways = {"direct": [(port, put) for port in direct], "server": reads("etl-server"), "class": reads("etl-class")}
            ways |= {"server after a redirect": reads("etl-server", True), "class after a redirect": reads("etl-class", True)}
            rounds = [{way: rate(requests, size, pids) for way, requests in ways.items()} for _ in range(ROUNDS)]
            for way in ways:
                say(f"echo of {size} bytes, {way}, rate relative to direct", [one[way][0] / one["direct"][0] for one in rounds])
                print(f"{rounds[-1][way][0]:.0f}/s, microseconds in nodes, process 1 and Python: {rounds[-1][way][1]}", end="")
    for name in cluster.names.values():
        etl.put(cluster, name, b"a")


def test_start_of_a_class(cluster):
    for turn in ("first", "second"):
        with Client(cluster.url).etl("etl-class") as transformer:

            class Echo(FastAPIServer):
                def transform(self, data, *_):
                    return data

            say(f"{turn} start of a class, seconds", [timed(transformer.init_class(dependencies=["xxhash"]), Echo)])


def test_jobs(cluster):
    with etl.defined(cluster, "etl-echo", etl.functions("def transform(data, *_): return data")) as name:
        for count in (1, 10_000):
            etl.create(cluster, f"job-{count}")
            etl.load(cluster, "put", f"job-{count}", count, "20KiB")
            say(f"job of {count} objects of 20 KiB, seconds", [timed(etl.run_job, cluster, f"job-{count}", f"out-{count}", name)])


def test_timeout_and_end(cluster):
    def stage():
        return json.loads(etl.ok(etl.ask(cluster, "GET", "/v1/etl")))[0]["stage"]

    def late():
        assert b"timeout" in etl.get(cluster, cluster.name, name, "sleep").body

    runtime = etl.functions(BOMBS)
    runtime["env"].append({"name": "NUM_WORKERS", "value": "1"})
    with etl.defined(cluster, "etl-late", runtime, obj_timeout="2s") as name:
        say("error of a timeout of 2 s, seconds", [timed(late)])
        say("the next object, seconds", [timed(lambda: etl.ok(etl.get(cluster, cluster.name, name)))])
        say("from the signal to process 1 until Aborted, seconds",
            [timed(lambda: etl.get(cluster, cluster.name, name, "kill") and wait_for(lambda: stage() == "Aborted"))])


@contextlib.contextmanager
def reading(cluster, name, args, names):
    """Reads through a transformer all the time."""
    is_over = threading.Event()

    def read(object_):
        while not is_over.is_set():
            with contextlib.suppress(OSError, Closed):
                etl.get(cluster, object_, name, args)

    threads = [threading.Thread(target=read, args=[object_]) for object_ in names]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


def test_other_clients(cluster):
    def p99():
        return etl.load(cluster, "get", "plain", 1000, "4KiB", "--rate", 2000, "--duration", "2s", "--warmup", "200ms")["latency_us"]["p99"]

    etl.create(cluster, "plain")
    etl.load(cluster, "put", "plain", 1000, "4KiB")
    # Enough readers of each target to use all cores.
    everywhere = list(cluster.names.values()) * WORKERS
    with etl.defined(cluster, "etl-bombs", etl.functions(BOMBS)) as name:
        for args, names in {"processor": everywhere, "memory": [cluster.name], "fork": [cluster.name], "output": [cluster.name]}.items():
            pairs = []
            for _ in range(ROUNDS):
                alone = p99()
                with reading(cluster, name, args, names):
                    pairs.append((alone, p99()))
            say(f"p99 of plain GETs beside a transformer that wants all {args}, relative", [beside / alone for alone, beside in pairs])
            print("microseconds:", [tuple(map(round, pair)) for pair in pairs], end="")


@pytest.mark.skipif(not (etl.WASM and shutil.which("go")), reason="this figure needs Go, and wasmtime or wasmer")
def test_webassembly(cluster, tmp_path):
    def late():
        assert b"timeout" in etl.get(cluster, cluster.name, name, "loop").body

    with etl.defined(cluster, "etl-wasm", etl.wasi(tmp_path), obj_timeout="1s") as name:
        say("one object through WebAssembly, seconds", [timed(etl.get, cluster, cluster.name, name) for _ in range(20)])
        say("error of an endless loop with a timeout of 1 s, seconds", [timed(late) for _ in range(ROUNDS)])


def test_a_target_is_killed(cluster):
    def is_alive(pid):
        with contextlib.suppress(OSError):
            return pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"

    def answers():
        with contextlib.suppress(OSError, Closed):
            return etl.get(cluster, cluster.name, name).body == b"end"

    with etl.defined(cluster, "etl-busy", etl.functions(BOMBS)) as name:
        with reading(cluster, name, "processor", [cluster.name] * WORKERS):
            processes = list(family(cluster.target.pid))
            assert len(processes) > 1 + WORKERS
            wait_for(lambda: sum(map(cpu_seconds, processes[-WORKERS:])) > 0.2)
            say("from kill -9 of a target until its last process has ended, seconds",
                [timed(lambda: cluster.target.kill9() or wait_for(lambda: not any(map(is_alive, processes))))])
        say("from its start until it transforms, seconds", [timed(lambda: cluster.target.launch() or wait_for(answers, 60))])
