"""Transformers with many objects, large objects and many failures, on a gateway and three targets.

    pytest ci/clients/test_etl_long.py -m big -s
"""

import base64
import hashlib
import http.client
import json
import shutil

import etl_calls as etl
import pytest
from harness import data
from harness.readers import wait_for
from harness.wire import Closed, once

pytest.importorskip("fastapi", reason="the environment of SDK 1.26.0 has aistore[etl]")
from aistore.sdk import Client
from aistore.sdk.errors import AISError
from aistore.sdk.etl import ETLConfig
from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer

pytestmark = [pytest.mark.big, pytest.mark.timeout(900)]
SUFFIX = """
    from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer
    import uvicorn

    class Suffix(FastAPIServer):
        def transform(self, data, path, etl_args):
            return data and data + b"%s"

    uvicorn.run(Suffix().app, port=8000, ws_max_size=1 << 30, access_log=False)
"""


@pytest.fixture(scope="module")
def cluster(assemble):
    made = assemble("etl-long", mountpaths=1, etl=etl.SETTINGS | {"memory_mib": 768})
    etl.create(made, "src")
    etl.put(made, "src/a", b"a")
    return made


def listed(cluster, bucket):
    return {entry.name for entry in Client(cluster.url).bucket(bucket).list_all_objects()}


def errors(cluster, name, job=""):
    return json.loads(etl.ok(etl.ask(cluster, "GET", f"/v1/etl/{name}?uuid={job}"))).get("obj_errors", [])


def test_a_transformer_works_as_soon_as_it_is_defined(cluster):
    targets = {etl.owner(cluster, f"src/new-{n}"): f"src/new-{n}" for n in range(40)}
    for name in targets.values():
        etl.put(cluster, name, b"new")
    for target, name in list(targets.items()) * 50:
        with etl.defined(cluster, "etl-new", etl.shell("cat")):
            assert etl.ok(once(target.port, "GET", f"/s3/{name}?etl_name=etl-new")) == b"new"


def test_large_classes(cluster):
    def define(transformer, size):
        ballast = data.content(1, size)

        @transformer.init_class()
        class Large(FastAPIServer):
            def transform(self, *_):
                return b"%d" % len(ballast)

    with Client(cluster.url).etl("etl-large") as transformer:
        define(transformer, data.MIB)
        assert etl.get(cluster, "src/a", "etl-large").body == b"1048576"
    with pytest.raises(AISError, match=r"(?s)419\d{4}.*4194304"):
        define(transformer, 3 * data.MIB)


def test_a_gibibyte_is_streamed(cluster):
    target, digest = etl.owner(cluster, "src/huge"), hashlib.md5()
    piece = data.content(2, data.MIB)
    link = http.client.HTTPConnection("127.0.0.1", target.port)
    link.request("PUT", "/s3/src/huge", (digest.update(piece) or piece for _ in range(1024)), {"Content-Length": 1 << 30})
    assert link.getresponse().read() == b""
    with Client(cluster.url).etl("etl-stream") as transformer:

        @transformer.init_class()
        class Stream(FastAPIServer):
            def transform_stream(self, reader, *_):
                yield from iter(lambda: reader.read(1 << 20), b"")

        before, most, got = target.rss("RssAnon"), 0, hashlib.md5()
        link = http.client.HTTPConnection("127.0.0.1", target.port)
        link.request("GET", "/s3/src/huge?etl_name=etl-stream")
        answer = link.getresponse()
        assert answer.status == 200, answer.read()
        while piece := answer.read(data.MIB):
            got.update(piece)
            most = max(most, target.rss("RssAnon"))
    etl.ok(etl.ask(cluster, "DELETE", etl.path("src/huge")))
    print(f"\nthe target grew by {(most - before) / data.MIB:.1f} MiB")
    assert got.digest() == digest.digest() and most - before < 16 * data.MIB


def test_a_job_of_many_objects(cluster):
    etl.create(cluster, "many")
    etl.load(cluster, "put", "many", 10_000, "20KiB")
    with etl.defined(cluster, "etl-echo", etl.functions("def transform(data, *_): return data")) as name:
        _, looks = etl.run_job(cluster, "many", "many-out", name)
    done = [sum(int(snap["stats"][way]) for snap in look.values() for way in ("loc-objs", "out-objs")) for look in looks]
    assert done == sorted(done) and done[-1] == 10_000
    assert [int(snap["stats"]["loc-objs"]) > 0 for snap in looks[-1].values()] == [True] * 3
    etl.load(cluster, "get", "many-out", 10_000, "20KiB", "--operations", 10_000, "--verify")


def test_a_pipeline_of_three_protocols(cluster):
    etl.create(cluster, "odd")
    sizes = {"empty?": 0, "one#": 1, "50%41 %": data.MIB, "gr\u00fc\u00df \u65e5\u672c": 100 * data.MIB}
    with (
        etl.defined(cluster, "etl-one", etl.server(SUFFIX % 1), communication="ws://"),
        etl.defined(cluster, "etl-two", etl.server(SUFFIX % 2), communication="hpull://"),
        etl.defined(cluster, "etl-three", etl.server(SUFFIX % 3), communication="ws://"),
    ):
        for name, size in sizes.items():
            etl.put(cluster, f"odd/{name}", data.content(3, size))
        etl.run_job(cluster, "odd", "odd-out", "etl-one", pipeline=["etl-two", "etl-three"])
        for name, size in sizes.items():
            expected = data.md5(data.content(3, size) + (b"123" if size else b""))
            assert data.md5(etl.ok(etl.get(cluster, f"odd/{name}", "etl-one", pipeline="etl-two,etl-three"))) == expected
            assert data.md5(etl.ok(etl.get(cluster, f"odd-out/{name}"))) == expected


def test_a_job_in_which_objects_fail(cluster):
    code = """
        def transform_stream(reader, path, args):
            yield bytes(300_000)
            if path[-1] in "012":
                raise ValueError("a bad object")
            yield b"end"
    """
    etl.create(cluster, "mixed")
    etl.load(cluster, "put", "mixed", 1000, "1KiB")
    good = {f"{n:08}" for n in range(1000) if n % 10 > 2}
    with etl.defined(cluster, "etl-picky", etl.functions(code)) as name:
        job, _ = etl.run_job(cluster, "mixed", "mixed-rest", name, coer=True)
        assert listed(cluster, "mixed-rest") == good
        failed = {error["obj_name"] for error in errors(cluster, name, job)}
        assert failed == {f"ais://mixed/{n:08}" for n in range(1000) if n % 10 <= 2}
        _, looks = etl.run_job(cluster, "mixed", "mixed-none", name)
    assert any(snap["aborted"] for snap in looks[-1].values())
    assert listed(cluster, "mixed-none") < good
    for name in listed(cluster, "mixed-none"):
        assert etl.get(cluster, f"mixed-none/{name}").body == bytes(300_000) + b"end"


def test_100_workers_die_after_their_first_bytes(cluster):
    code = """
        import os
        def transform_stream(reader, path, args):
            yield bytes(1 << 20)
            os.kill(os.getpid(), 9)
    """
    with etl.defined(cluster, "etl-dies", etl.functions(code)) as name:
        for _ in range(100):
            with pytest.raises((Closed, ConnectionResetError)):
                etl.get(cluster, "src/a", name)


def test_an_exception_costs_one_request(cluster):
    with etl.defined(cluster, "etl-raises", etl.functions("def transform(*_): raise ValueError('no')")) as name:
        with pytest.raises(AISError, match="ValueError: no"):
            Client(cluster.url).bucket("src").object("a").get_reader(etl=ETLConfig(name)).read_all()
        logs = json.loads(etl.ok(etl.ask(cluster, "GET", f"/v1/etl/{name}/logs")))
        assert sum(base64.b64decode(log["logs"]).count(b"ValueError: no") for log in logs) == 1


def test_processes_end_at_their_limit(cluster):
    command = 'test -z "$WEIR_ETL_ARGS" || for i in $(seq 1500); do sleep 100 >/dev/null & done; cat'
    with etl.defined(cluster, "etl-forks", etl.shell(command)) as name:
        answer = etl.get(cluster, "src/a", name, "fork")
        assert answer.status == 422 and b"fork" in answer.body, answer
        wait_for(lambda: etl.get(cluster, "src/a", name).body == b"a")


@pytest.mark.skipif(not (etl.WASM and shutil.which("go")), reason="this test needs Go, and wasmtime or wasmer")
def test_webassembly(cluster, tmp_path):
    body = data.content(4, data.MIB)
    etl.put(cluster, "src/wasm", body)
    runtime = etl.wasi(tmp_path)
    with etl.defined(cluster, "etl-wasm", runtime) as name:
        assert etl.ok(etl.get(cluster, "src/wasm", name)) == body
        assert b"panic: on purpose" in etl.get(cluster, "src/a", name, "panic").body
        assert etl.get(cluster, "src/a", name, "grow").status == 422
        assert {etl.get(cluster, "src/a", name, "count").body for _ in range(1000)} == {b"1"}
