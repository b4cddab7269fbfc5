"""Transformers that hang, die, ask for too much, or connect to servers. They need nothing but Python itself."""

import contextlib
import http.server
import os
import platform
import re
import socket
import subprocess
import threading

import etl_calls as etl
import pytest
from harness import data
from harness.node import binary
from harness.readers import together, wait_for

LARGE = data.content(1, 20 * data.MIB)
# A server with one worker. It gets objects in requests, or asks for them.
SERVER = """
    import http.client, http.server, os, time

    def ask(method, path):
        target = http.client.HTTPConnection(os.environ["AIS_TARGET_URL"].removeprefix("http://"))
        target.request(method, path)
        return target.getresponse()

    class Handler(http.server.BaseHTTPRequestHandler):
        def answer(self, body):
            self.send_response(200)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body)

        def do_PUT(self):
            if self.path.endswith("hang"):
                time.sleep(600)
            self.answer(self.rfile.read(int(self.headers["Content-Length"])))

        def do_GET(self):
            path, _, args = self.path.partition("?etl_args=")
            if path == "/health":
                return self.answer(b"Running")
            if args == "others":
                asked = [("GET", path), ("GET", "/src/large"), ("GET", "/src/other"), ("PUT", path)]
                return self.answer(b" ".join(b"%d" % ask(*one).status for one in asked))
            time.sleep(float(args or 0))
            self.answer(ask("GET", path).read())

    http.server.SERVER(("127.0.0.1", 8000), Handler).serve_forever()
"""


@pytest.fixture(scope="module")
def outside():
    """The ports of two servers of this host. Transformers may connect to the first."""

    class Hello(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nhello")

    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(http.server.HTTPServer(("127.0.0.1", 0), Hello)) for _ in range(2)]
        for server in servers:
            threading.Thread(target=server.serve_forever, args=[0.05]).start()
            stack.callback(server.shutdown)
        yield [server.server_port for server in servers]


@pytest.fixture(scope="module")
def node(start):
    made = start("etl-failures", etl=etl.SETTINGS | {"memory_mib": 256, "tmp_mib": 8})
    etl.create(made, "src")
    for name, body in {"small": b"small", "other": b"other", "large": LARGE}.items():
        etl.put(made, f"src/{name}", body)
    return made


def fails(answer, words):
    assert answer.status == 422 and words.encode() in answer.body, answer


def serves(node, name):
    """Waits until a transformer with a short time limit echoes an object."""
    wait_for(lambda: etl.get(node, "src/small", name, "cat").body == b"small")


def is_running(mark):
    return subprocess.run(["pgrep", "-f", f"^/.*sleep {mark}$"], stdout=subprocess.DEVNULL).returncode == 0


@pytest.mark.parametrize("command", ["sleep 600", "setsid sleep 600"])
def test_a_command_that_hangs_without_reading_frees_its_worker(node, command):
    with etl.defined(node, "etl-hangs", etl.shell('eval "$WEIR_ETL_ARGS"'), obj_timeout="500ms") as name:
        for answer in together([lambda: etl.get(node, "src/large", name, command)] * 2):
            fails(answer, "timeout")
        serves(node, name)


def test_a_server_that_hangs_is_replaced(node):
    with etl.defined(node, "etl-hangs", etl.server(SERVER.replace("SERVER", "HTTPServer")), obj_timeout="500ms") as name:
        fails(etl.get(node, "src/large", name, "hang"), "timeout")
        serves(node, name)


def test_the_programs_of_a_worker_end_with_it(node):
    mark = f"600.{node.port}"
    code = f"""
        import os, subprocess
        def transform(data, path, args):
            subprocess.Popen(["/bin/sleep", "{mark}"])
            os._exit(1)
    """
    with etl.defined(node, "etl-parent", etl.functions(code)) as name:
        fails(etl.get(node, "src/small", name), "died")
        wait_for(lambda: not is_running(mark))


def test_a_broken_pipe_of_the_user_is_the_error_of_the_object(node):
    with etl.defined(node, "etl-pipe", etl.functions("def transform(*_): raise BrokenPipeError('of a program')")) as name:
        fails(etl.get(node, "src/small", name), "of a program")


def test_a_server_that_asks_gets_its_own_object_only(node):
    pulling = etl.server(SERVER.replace("SERVER", "ThreadingHTTPServer"))
    with etl.defined(node, "etl-pulls", pulling, communication="hpull://") as name, etl.defined(node, "etl-turns", etl.shell("tr a-z A-Z")):
        # Two objects with one name are in the server at the same time.
        reads = [lambda: etl.get(node, "src/small", name, "0.5"), lambda: etl.get(node, "src/small", "etl-turns", "0.5", name)]
        assert [answer.body for answer in together(reads)] == [b"small", b"SMALL"]
        assert etl.ok(etl.get(node, "src/large", name)) == LARGE, "it is larger than /tmp"
        # Its own object, one whose request has ended, another one, and a write.
        assert etl.get(node, "src/small", name, "others").body == b"200 404 404 405"
        fails(etl.get(node, "src/large", "etl-turns", "", name), "etl.tmp_mib")


def test_a_client_without_chunks_sees_a_broken_result(node):
    def read(args):
        with socket.create_connection(("127.0.0.1", node.port)) as client:
            client.sendall(f"GET {etl.path('src/large', 'etl-breaks', args)} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n".encode())
            return client.makefile("rb").read()

    with etl.defined(node, "etl-breaks", etl.shell("head -c 300000; exit $WEIR_ETL_ARGS")):
        assert read("0").endswith(b"\r\n\r\n" + LARGE[:300000])
        with pytest.raises(ConnectionResetError):
            read("1")


def test_the_command_line_keeps_no_broken_result(node, tmp_path):
    with etl.defined(node, "etl-breaks", etl.shell("head -c 300000; exit 1")) as name:
        command = [binary(), "etl", "get", name, "ais://src/large", tmp_path / "out", "--endpoint", node.url]
        assert subprocess.run(command, capture_output=True).returncode != 0
        assert not (tmp_path / "out").exists()


def test_a_dash_is_standard_output(node, tmp_path):
    with etl.defined(node, "etl-cat", etl.shell("cat")) as name:
        command = [binary(), "etl", "get", name, "ais://src/small", "-", "--endpoint", node.url]
        assert subprocess.run(command, capture_output=True, cwd=tmp_path).stdout == b"small"
        assert not (tmp_path / "-").exists()


def test_shared_memory_counts(node):
    code = """
        import mmap, time
        def transform(data, path, args):
            shared = mmap.mmap(-1, 300 << 20)
            shared[::4096] = bytes(300 << 8)
            time.sleep(30)
            return b"it has 300 MiB"
    """
    with etl.defined(node, "etl-shares", etl.functions(code)) as name:
        fails(etl.get(node, "src/small", name), "died")


def test_shards_may_interrupt_transformers(node):
    if tuple(map(int, re.findall(r"\d+", platform.release())[:2])) < (6, 12) or not os.path.exists("/proc/self/sched"):
        pytest.skip("this kernel does not set or show time slices")
    with etl.defined(node, "etl-slice", etl.shell("grep se.slice /proc/self/sched")) as name:
        assert etl.ok(etl.get(node, "src/small", name)).split()[-1] == b"5000000"


def test_the_operator_limits_results_and_opens_servers(start, outside):
    node = start("etl-open", etl=etl.SETTINGS | {"result_mib": 1, "egress": [f"localhost:{outside[0]}"]})
    etl.create(node, "src")
    etl.put(node, "src/a", b"")
    code = """
        import urllib.request
        def transform(data, path, args):
            return urllib.request.urlopen(args).read() if args.startswith("http") else bytes(int(args))
    """
    with etl.defined(node, "etl-asks", etl.functions(code)) as name:
        assert etl.ok(etl.get(node, "src/a", name, f"http://127.0.0.1:{outside[0]}")) == b"hello"
        fails(etl.get(node, "src/a", name, f"http://127.0.0.1:{outside[1]}"), "Connection refused")
        assert len(etl.ok(etl.get(node, "src/a", name, data.MIB))) == data.MIB
        fails(etl.get(node, "src/a", name, data.MIB + 1), "more than 1048576 bytes")
