"""Transformers (ETL) through the `aistore` SDK: classes, images and jobs, on one node and on a cluster."""

import hashlib
import pathlib
import sys
import tempfile
import textwrap

import etl_calls
import pytest
import requests
from harness import data

pytest.importorskip("fastapi", reason="the environment of SDK 1.26.0 has aistore[etl]")
from aistore.sdk import Client  # noqa: E402
from aistore.sdk.errors import AISError  # noqa: E402
from aistore.sdk.etl import ETLConfig  # noqa: E402
from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer  # noqa: E402

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
SERVER = """
    import os
    from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer

    class Suffix(FastAPIServer):
        def transform(self, data, path, etl_args):
            return data + os.environ["SUFFIX"].encode()

    fastapi_app = Suffix().app
"""
# A server that has nothing but the WebSocket of AIS's protocol.
WEBSOCKET = """
    import json
    from websockets.sync.server import serve

    def objects(socket):
        for names in socket:
            names, data = json.loads(names), socket.recv()
            assert socket.ping().wait(60)
            if names["etl_args"] == "refuse":
                socket.send("refused on purpose")
            else:
                parts = [names["path"].encode(), data]
                socket.send(parts if names["etl_args"] == "parts" else b"".join(parts))

    def health(socket, request):
        return socket.respond(200, "Running") if request.path == "/health" else None

    serve(objects, "127.0.0.1", 8000, process_request=health, max_size=None).serve_forever()
"""


@pytest.fixture(scope="module")
def image():
    """A directory with a transformer. Others must be able to read it, as transformers run as another user."""
    with tempfile.TemporaryDirectory() as made:
        path = pathlib.Path(made)
        path.chmod(0o755)
        (path / "suffix.py").write_text(textwrap.dedent(SERVER))
        yield path


@pytest.fixture(scope="module", params=["node", "cluster"])
def server(request, image, start, assemble):
    command = ["uvicorn", "suffix:fastapi_app", "--port", "8000"]
    programs = str(pathlib.Path(sys.executable).parent)
    images = [{"name": "example/suffix", "dir": str(image), "path": [programs], "command": command}, etl_calls.IMAGE]
    etl = {"enable": True, "commands": True, "workers": 2, "python": {PYTHON: sys.executable}, "images": images}
    return start("etl-node", etl=etl) if request.param == "node" else assemble("etl-cluster", targets=2, etl=etl)


@pytest.fixture
def c(server):
    client = Client(server.url)
    yield client
    for etl in client.cluster().list_etls():
        client.etl(etl.id).stop()
        client.etl(etl.id).delete()


@pytest.fixture
def bucket(c, request):
    made = c.bucket("etl-" + hashlib.md5(request.node.nodeid.encode()).hexdigest()[:12]).create(exist_ok=True)
    yield made
    made.delete(missing_ok=True)


def put(bucket, name, body):
    bucket.object(name).get_writer().put_content(body)


def get(bucket, name, etl):
    return bucket.object(name).get_reader(etl=etl).read_all()


def test_class(c, bucket):
    etl = c.etl("etl-hash")

    @etl.init_class(SALT="s")
    class Hash(FastAPIServer):
        def transform(self, data, path, etl_args):
            if data == b"refuse":
                raise ValueError("refused on purpose")
            return hashlib.sha256(data + etl_args.encode()).hexdigest().encode()

    large = data.content(1, 3 * data.MIB)
    for name, body in {"empty": b"", "a/b c%": b"small", "large": large}.items():
        put(bucket, name, body)
        assert get(bucket, name, ETLConfig("etl-hash")) == hashlib.sha256(body).hexdigest().encode()
        assert get(bucket, name, ETLConfig("etl-hash", args="x")) == hashlib.sha256(body + b"x").hexdigest().encode()
    put(bucket, "bad", b"refuse")
    with pytest.raises(AISError, match="refused on purpose"):
        get(bucket, "bad", ETLConfig("etl-hash"))
    assert c.cluster().list_etls()[0].id == "etl-hash"
    etl.stop()
    with pytest.raises(AISError):
        get(bucket, "empty", ETLConfig("etl-hash"))
    etl.start()
    assert get(bucket, "empty", ETLConfig("etl-hash")) == hashlib.sha256().hexdigest().encode()


def test_image_and_pipeline(c, server, bucket):
    for name, suffix in (("etl-one", "1"), ("etl-two", "2")):
        c.etl(name).init(image="example/suffix:latest", SUFFIX=suffix)
    put(bucket, "a", b"a")
    assert get(bucket, "a", ETLConfig(c.etl("etl-one") >> c.etl("etl-two"))) == b"a12"
    answer = requests.get(f"{server.url}/s3/{bucket.name}/a", params={"etl_name": "etl-two", "etl_pipeline": "etl-one"})
    assert answer.content == b"a21"


def test_websocket(server, bucket):
    with etl_calls.defined(server, "etl-socket", etl_calls.server(WEBSOCKET), communication="ws://") as name:
        for size in (0, 1, 200, 70_000, 3 * data.MIB):
            put(bucket, "a?", data.content(2, size))
            for args in ("", "parts"):
                assert get(bucket, "a?", ETLConfig(name, args=args)) == b"a?" + data.content(2, size)
        with pytest.raises(AISError, match="refused on purpose"):
            get(bucket, "a?", ETLConfig(name, args="refuse"))


def test_jobs(c, bucket):
    c.etl("etl-one").init(image="example/suffix", SUFFIX="!")
    for i in range(20):
        put(bucket, f"in/{i:02}.txt", b"%d" % i)
    to = c.bucket(bucket.name + "-out")
    try:
        job = bucket.transform("etl-one", to, prefix_filter="in/1", prepend="new/", ext={"txt": "out"})
        assert c.job(job).wait(timeout=180).success
        assert {e.name for e in to.list_all_objects()} == {f"new/in/{i}.out" for i in range(10, 20)}
        assert to.object("new/in/12.out").get_reader().read_all() == b"12!"
        jobs = bucket.objects(obj_names=["in/01.txt", "in/02.txt"]).transform(to, "etl-one")
        for job in jobs.split(","):
            assert c.job(job).wait_for_idle(timeout=180).success
        assert to.object("in/02.txt").get_reader().read_all() == b"2!"
    finally:
        to.delete(missing_ok=True)
