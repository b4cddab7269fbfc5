"""`weir.Client` against three hosts with HTTPS and keys."""

import contextlib
import http.server
import multiprocessing
import os
import pickle
import signal
import socket
import struct
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import weir
from harness.data import content
from harness.losses import until
from harness.mount_site import Site
from harness.shards import sample, tar

MIB = 1 << 20


@pytest.fixture(scope="module")
def site(scratch):
    with Site(scratch("python-client")) as site:
        yield site


@pytest.fixture
def client(site):
    return weir.Client(credentials=site.credentials("root"))


@pytest.fixture
def bucket(site):
    return f"ais://{site.bucket()}"


def fill(client, bucket, sizes):
    objects = {f"{bucket}/ü {at}+%?#": content(at % 4, size, at) for at, size in enumerate(sizes)}
    for uri, body in objects.items():
        client.write(uri, body)
    return objects


def test_items_of_all_kinds_come_in_order(client, bucket):
    objects = fill(client, bucket, [0, 1, 4096, 110_000, MIB, MIB + 1, 3 * MIB])
    client.write(f"{bucket}/s.tar", b"".join(tar(["a.jpg", "s.tar/a.jpg"], 700)))
    ranges = [(0, None), (0, 0), (1, 5), (7, 3), (4000, None), (100, 2 * MIB), (9 * MIB, None), (9 * MIB, 20 * MIB)]
    cases = [*objects.items(), *((weir.Item(uri, start=a, end=b), body[a:b]) for uri, body in objects.items() for a, b in ranges)]
    cases += [(weir.Item(f"{bucket}/s.tar", member="a.jpg", start=a, end=b), sample("a.jpg", 700)[a:b]) for a, b in ranges]
    cases += [(weir.Item(f"{bucket}/s.tar", member="s.tar/a.jpg"), sample("s.tar/a.jpg", 700))]
    assert client.read_many([item for item, _ in cases]) == [body for _, body in cases]
    assert client.read_many([]) == []


def test_a_bucket_may_be_created_twice(client):
    client.create_bucket("ais://twice"), client.create_bucket("ais://twice")
    assert "ais://twice" in client.buckets()


def test_a_call_may_exceed_the_largest_batch(client, bucket):
    ((uri, body),) = fill(client, bucket, [4200]).items()
    assert b"".join(client.read_many([weir.Item(uri, start=at, end=at + 1) for at in range(4200)])) == body


def test_a_view_keeps_its_memory_from_reuse(client, bucket):
    (uri, body), (other, _) = fill(client, bucket, [50_000] * 2).items()
    view = client.read(uri)[10:]
    client.read_many([other] * 20)
    assert view == body[10:]
    assert pickle.loads(pickle.dumps(client.read(uri))) == body


def test_errors_name_their_items(site, client, bucket):
    site.add("guest", "--read", f"{bucket}/open/")
    uris = [f"{bucket}/{key}" for key in ("open/a", "open/missing", "secret", "")]
    client.write(uris[0], b"a"), client.write(uris[2], b"s")
    guest = weir.Client(credentials=site.credentials("guest"))
    results = guest.try_read_many(uris)
    assert list(map(type, results)) == [weir.Buffer, FileNotFoundError, PermissionError, ValueError]
    assert [error.filename for error in results[1:3]] == uris[1:3]
    with pytest.raises(FileNotFoundError, match="open/missing"):
        guest.read_many(uris)


@pytest.mark.parametrize("size", [10, 2 * MIB])
def test_a_pinned_read_refuses_another_version(client, bucket, size):
    ((uri, body),) = fill(client, bucket, [size]).items()
    version = client.stat(uri).version
    assert version == client.list_page(bucket)[0][0].version
    assert client.read(weir.Item(uri, version=version)) == body
    client.write(uri, bytes(size))
    items = [weir.Item(uri, version=version), weir.Item(uri, start=size, end=9 * MIB, version=version)]
    assert list(map(type, client.try_read_many(items))) == [weir.ChangedError] * 2
    with pytest.raises(weir.ChangedError):
        client.read_into(uri, bytearray(size), version=version)


def test_read_into_fills_all_or_fails(client, bucket):
    ((uri, body),) = fill(client, bucket, [70 * MIB + 5]).items()
    out = bytearray(len(body) - 3)
    assert client.read_into(uri, out, offset=3) == len(out) and out == body[3:]
    for room, offset in (bytearray(2), len(body) - 1), (bytearray(2), len(body)), (b"fixed", 0), (memoryview(out)[::2], 0):
        with pytest.raises(ValueError):
            client.read_into(uri, room, offset=offset)


def test_children_read_beside_the_threads_of_their_parent(client, bucket):
    objects, ended = fill(client, bucket, [20_000] * 9), threading.Event()

    def check():
        assert client.read_many(list(objects)) == list(objects.values())

    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as undo:
        undo.callback(ended.set)
        parent = pool.submit(lambda: [check() for _ in iter(ended.is_set, True)])
        for _ in range(10):
            (child := multiprocessing.get_context("fork").Process(target=check, daemon=True)).start()
            child.join(120)
            assert child.exitcode == 0
    parent.result()


def test_a_broken_batch_continues_with_its_remaining_items():
    def frame(item, status, body=b""):
        return struct.pack("<IIQ16x", item, status, len(body)) + body

    class Node(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if "/direct" not in self.path:
                answer = b"by GET" if self.command == "GET" else b'{"cluster": "c", "gateways": [], "targets": []}'
            elif b"first" in body:
                answer = frame(0, 102) + frame(0, 200, b"one") + frame(1, 503) + frame(2, 200, b"cut short")[:-3]
            else:
                answer = frame(0, 200, b"three")
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(answer), answer))

        do_GET = do_POST

    with http.server.HTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        got = weir.Client(f"http://127.0.0.1:{server.server_port}").read_many([f"ais://data/{key}" for key in ("first", "busy", "last")])
        server.shutdown()
    assert got == [b"one", b"by GET", b"three"]


def test_ctrl_c_ends_a_wait():
    def interrupt():
        with server.accept()[0] as connection:
            os.kill(os.getpid(), signal.SIGINT)
            while connection.recv(4096):
                pass

    # A background job starts with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with socket.create_server(("127.0.0.1", 0)) as server, pytest.raises(KeyboardInterrupt) as raised:
        threading.Thread(target=interrupt, daemon=True).start()
        weir.Client(f"http://127.0.0.1:{server.getsockname()[1]}").read_many(["ais://data/a", "ais://data/b"])
    assert raised.value.__context__ is None, "the call ended by its timeout"


def test_a_replaced_credential_is_used(site, client, bucket):
    ((uri, body),) = fill(client, bucket, [10]).items()
    site.add("leaver", "--admin")
    renewed = weir.Client(credentials=(path := site.credentials("leaver")))
    assert renewed.read(uri) == body
    site.weir("user", "rm", "leaver")
    until("the revocation", lambda: isinstance(renewed.try_read_many([uri])[0], PermissionError))
    path.write_text(site.credentials("root").read_text())
    assert renewed.read(uri) == body == pickle.loads(pickle.dumps(renewed)).read(uri)
