"""Defines transformers (ETL) and reads through them, for the suites about ETL."""

import base64
import contextlib
import json
import pathlib
import shutil
import subprocess
import sys
import textwrap
import time
import urllib.parse

from harness.node import binary
from harness.wire import once

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
# Any program of this environment, as an image that is a server.
IMAGE = {"name": "example/server", "path": [str(pathlib.Path(sys.executable).parent)]}
SETTINGS = {"enable": True, "commands": True, "workers": 2, "python": {PYTHON: sys.executable}, "images": [IMAGE]}
WASM = shutil.which("wasmtime") or shutil.which("wasmer")
if WASM:
    SETTINGS |= {"wasm": WASM, "paths": [str(pathlib.Path(WASM).resolve().parents[1] / "lib")]}

# A program for WASI that does what its arguments say. Its memory ends at 1 GiB.
WASI = """
package main

import ("fmt"; "io"; "os")

var calls int

func main() {
	calls++
	switch os.Getenv("WEIR_ETL_ARGS") {
	case "loop":
		for {}
	case "grow":
		var kept [][]byte
		for range 1024 {
			piece := make([]byte, 1<<20)
			for at := 0; at < len(piece); at += 4096 { piece[at] = 1 }
			kept = append(kept, piece)
		}
		fmt.Print(len(kept))
	case "panic":
		panic("on purpose")
	case "count":
		fmt.Print(calls)
	default:
		io.Copy(os.Stdout, os.Stdin)
	}
}
"""


def wasi(directory):
    """The runtime of a definition with the program WASI, which needs Go."""
    (directory / "main.go").write_text(WASI)
    variables = ["GOOS=wasip1", "GOARCH=wasm", "GO111MODULE=off", "GOTOOLCHAIN=local"]
    subprocess.run(["env", *variables, "go", "build", "-ldflags=-s", "-o", "main.wasm", "main.go"], cwd=directory, check=True)
    return with_code("local/wasm", (directory / "main.wasm").read_bytes())


def with_code(image, code):
    return {"image": image, "env": [{"name": "ETL_CODE", "value": base64.b64encode(code).decode()}]}


def shell(command):
    return {"image": "local/command", "command": ["sh", "-c", command]}


def functions(code):
    return with_code("local/python", textwrap.dedent(code).encode())


def server(code):
    return {"image": IMAGE["name"], "command": ["python3", "-c", textwrap.dedent(code)]}


def port_of(url):
    return urllib.parse.urlsplit(url).port


def ask(weir, method, target, body=None):
    """One request to a node or a cluster. It follows a redirect."""
    body = json.dumps(body).encode() if isinstance(body, dict) else body
    answer = once(port_of(weir.url), method, target, body, timeout=300)
    if to := answer.header("location"):
        to = urllib.parse.urlsplit(to)
        return once(to.port, method, f"{to.path}?{to.query}", body, timeout=300)
    return answer


def ok(answer):
    assert answer.status == 200, answer
    return answer.body


@contextlib.contextmanager
def defined(weir, name, runtime, **more):
    try:
        ok(ask(weir, "PUT", "/v1/etl", {"name": name, "runtime": runtime, "init_timeout": "4m", "obj_timeout": "2m", **more}))
        yield name
    finally:
        ask(weir, "DELETE", f"/v1/etl/{name}")


def create(weir, bucket):
    ok(ask(weir, "POST", f"/v1/buckets/{bucket}", {"action": "create-bck", "value": {"ec": {"parity_slices": 0}}}))


def path(name, etl=None, args="", pipeline=""):
    """The request for `bucket/object`."""
    query = {"etl_name": etl, "etl_args": args, "etl_pipeline": pipeline} if etl else {}
    return f"/v1/objects/{urllib.parse.quote(name)}?{urllib.parse.urlencode({'provider': 'ais', **query}, quote_via=urllib.parse.quote)}"


def put(weir, name, body):
    ok(ask(weir, "PUT", path(name), body))


def get(weir, name, etl=None, args="", pipeline=""):
    return ask(weir, "GET", path(name, etl, args, pipeline))


def owner(cluster, name):
    """The target that has an object."""
    port = port_of(once(port_of(cluster.url), "HEAD", path(name)).header("location"))
    return next(target for target in cluster.targets if target.port == port)


def load(weir, mode, bucket, count, size, *more):
    """The report of `weir load` on objects named 00000000, 00000001 and so on."""
    command = [binary(), "load", mode, "--endpoint", weir.url, "--bucket", bucket, "--name-prefix", "", "--names", count, "--size", size,
               "--order", "sequential", "--quiet", "--json", "-", *(more or ["--operations", count])]
    report = json.loads(subprocess.run(list(map(str, command)), capture_output=True, text=True, check=True).stdout)
    assert report["errors"] == 0, report
    return report


def run_job(weir, source, to, etl, **value):
    """Transforms a bucket. Returns the job's ID and, for each look at the job, the snapshots of its targets."""
    target = f"/v1/buckets/{source}?provider=ais&bck_to={urllib.parse.quote(f'ais/@#/{to}/', safe='')}"
    job = ok(ask(weir, "POST", target, {"action": "etl-bck", "value": {"id": etl, **value}})).decode()
    looks, end = [], time.monotonic() + 280
    while not looks or not looks[-1] or any(snap["end-time"].startswith("0001") for snap in looks[-1].values()):
        assert time.monotonic() < end
        time.sleep(0.02 if len(looks) < 50 else 0.2)
        told = json.loads(ok(ask(weir, "GET", "/v1/cluster?what=qryxstats", {"ID": job})))
        looks.append({node: snaps[0] for node, snaps in told.items() if snaps})
    return job, looks
