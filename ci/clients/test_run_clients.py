"""Each client of the guide's table runs directly and under `weir run`, before stores with the same bucket names.

The direct run is the oracle: under `weir run`, each call has the same result, store and identity. A second run then
reads from the cache. Each object holds the name of its store. `-s` prints the outcomes.
"""

import contextlib
import importlib.util
import json
import os
import subprocess
import sys
from typing import NamedTuple

import pytest
import run_calls
from harness import runs
from harness.data import SHORT
from harness.programs import program
from harness.stores import AWS, FIRST, FIRST_PLAIN, NEIGHBOUR, NO_METADATA, OTHER, OWN, READER, SECOND, stores
from run_calls import CLIENTS, Cell

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

# The endpoint in the user's variables, and its store.
ORIGINS = {"https": (FIRST, "first"), "http": (FIRST_PLAIN, "first"), "aws": (None, "aws")}
# These run in the environment of requirements-data.txt.
BIG = "datasets", "deltalake", "dvc", "litdata", "mlflow", "pyiceberg", "tensorstore"
# The clients that are cached only with their one setting, and at which origins.
NEED_SETTING = {"duckdb_variables": ("https", "aws"), "duckdb_secrets": ("https", "aws"), "pyarrow_filesystem": ORIGINS,
                "pyiceberg": ORIGINS}
# A URI has no place for a proxy.
NEVER_CACHED = ("pyarrow_uri",)
WITHOUT_VIRTUAL_ADDRESSING = "pyarrow_uri", "s5cmd"
PROFILES = f"""
[profile second]
endpoint_url = {SECOND}
aws_access_key_id = {OTHER[0]}
aws_secret_access_key = {OTHER[1]}
[profile reader]
aws_access_key_id = {READER[0]}
aws_secret_access_key = {READER[1]}
[profile virtual]
aws_access_key_id = {OWN[0]}
aws_secret_access_key = {OWN[1]}
s3 =
  addressing_style = virtual
"""
# No client may ask a metadata service for keys, or report its use.
QUIET = {"AWS_METADATA_ENDPOINT": NO_METADATA, "AWS_EC2_METADATA_SERVICE_ENDPOINT": NO_METADATA, "HF_UPDATE_DOWNLOAD_COUNTS": "0",
         "HF_HUB_DISABLE_TELEMETRY": "1", "DVC_NO_ANALYTICS": "1", "MLFLOW_DISABLE_TELEMETRY": "true"}


def endpoint_variables(name, url):
    own = CLIENTS[name].variable
    return {"AWS_ENDPOINT_URL": url} | ({own: url.partition("//")[2] if url and own.startswith("DUCKDB") else url} if own else {})


def key_variables(key):
    return dict(zip(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), key or (None, None), strict=True))


def cells(name, origin):
    """The default comes first, so every other cell could find the origin's object in the cache."""
    usual = {
        "default": Cell(),
        "profile": Cell(variables=endpoint_variables(name, None) | key_variables(None) | {"AWS_PROFILE": "second"}),
        "read-only profile": Cell(variables=key_variables(None) | {"AWS_PROFILE": "reader"}),
        "explicit": Cell(endpoint=SECOND, key=OTHER),
        "explicit, shared key": Cell(endpoint=NEIGHBOUR, key=OWN),
        "variable": Cell(variables=endpoint_variables(name, SECOND) | key_variables(OTHER)),
        "variable, shared key": Cell(variables=endpoint_variables(name, SECOND)),
        "anonymous": Cell(anonymous=True, bucket="public"),
        "anonymous, private": Cell(anonymous=True),
        "virtual": Cell(virtual=True),
    }
    if origin not in NEED_SETTING.get(name, ()):
        return usual
    return {title: cell._replace(setting=True) for title, cell in usual.items()} | {"without the setting": Cell()}


class Outcome(NamedTuple):
    results: list[str]
    # The stores and keys of all requests, and of the writes that a store has accepted.
    callers: set[tuple[str, str | None]]
    writers: set[tuple[str, str | None]]


@pytest.fixture(scope="module")
def site(scratch):
    with stores(scratch) as started:
        yield started


def environment(site, home, name, origin):
    url, _ = ORIGINS[origin]
    (home / ".aws").mkdir(exist_ok=True)
    (home / ".aws/config").write_text(PROFILES)
    # botocore brings its own authorities, and reads both variables. rclone 1.60 does not start with AWS_CA_BUNDLE.
    trust = {"AWS_CA_BUNDLE" if origin == "https" and name != "rclone" else "REQUESTS_CA_BUNDLE": site.bundle}
    # pyarrow does not look at the system's bundle.
    trust |= {"SSL_CERT_FILE": site.bundle} if origin == "https" or name.startswith(("pyarrow", "pyiceberg")) else {}
    plain = {"AWS_ALLOW_HTTP": "true"} if origin == "http" else {}
    return runs.variables(url, home, **trust, **plain, **QUIET, **endpoint_variables(name, url))


@contextlib.contextmanager
def started(site, variables, name, cached):
    """Yields a function that runs a cell's calls, and returns the outcome and the requests. The messages go to the file `errors`."""
    words = [sys.executable, run_calls.__file__, name]

    def call(cell, *calls):
        site.take()
        print(json.dumps([cell, calls]), file=process.stdin, flush=True)
        results, requests = json.loads(process.stdout.readline()), site.take()
        writes = [each for each in requests if each.method not in ("GET", "HEAD") and each.status < 300]
        return Outcome(results, *({(each.store, each.key) for each in some} for some in (requests, writes))), requests

    with (open(f"{variables['HOME']}/errors", "w+") as errors,
          site.start(runs.command(*words, flags=["--size", "64MiB"]) if cached else words, env=variables, cwd=variables["HOME"],
                     stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True) as process):
        try:
            assert process.stdout.readline() == "null\n"
            yield call
            process.stdin.close()
            assert process.wait() == 0
        except BaseException:
            process.terminate()
            raise
        finally:
            errors.seek(0)
            sys.stderr.write(errors.read())


def rows():
    for name in CLIENTS:
        for origin in ORIGINS:
            is_long = SHORT and origin != "https" and name != "obstore"
            marks = [pytest.mark.big] if name in BIG else [pytest.mark.skip(reason="long: cargo xtask night runs it")] * is_long
            yield pytest.param(name, origin, marks=marks)


def require(name):
    for module in CLIENTS[name].modules:
        if not importlib.util.find_spec(module.partition(".")[0]):
            pytest.skip(f"this environment has no {module}")
    if CLIENTS[name].program:
        program(CLIENTS[name].program)


def fill(call, name, path, store):
    """Lets the client write its own format."""
    urls = {"first": FIRST, "second": SECOND, "aws": AWS}
    for text, bucket in (store, "data"), (store, "public"), ("second", "data"):
        url = urls[text]
        outcome, _ = call(Cell(bucket, url, OWN, variables=endpoint_variables(name, url)), [path, text])
        assert outcome == (["written"], {(text, OWN[0])}, {(text, OWN[0])})


@pytest.mark.parametrize("name, origin", list(rows()))
def test_store_identity_and_cache(site, tmp_path, name, origin):
    require(name)
    variables, store, path = environment(site, tmp_path, name, origin), ORIGINS[origin][1], f"{name}/{origin}/in"
    choices = cells(name, origin)

    def matrix(call, form):
        return {title: call(cell, [path], [f"{name}/{origin}/{form}-{n}", "new"]) for n, (title, cell) in enumerate(choices.items())}

    with started(site, variables, name, cached=False) as call:
        fill(call, name, path, store)
        direct = matrix(call, "direct")
    print(f"\n{name}, {origin}", *(f"  {title:22}{outcome}" for title, (outcome, _) in direct.items()), sep="\n")
    # A mistake in the calls would fail in both runs alike.
    assert direct["default"][0] == ([store, "written"], {(store, OWN[0])}, {(store, OWN[0])})
    assert direct["explicit"][0] == (["second", "written"], {("second", OTHER[0])}, {("second", OTHER[0])})
    assert name in WITHOUT_VIRTUAL_ADDRESSING or any(each.host.startswith("data.") for each in direct["virtual"][1])

    with started(site, variables, name, cached=True) as call:
        _, cold = call(choices["default"], [path])
        cached = matrix(call, "cached")
    assert {title: outcome for title, (outcome, _) in cached.items()} == {title: outcome for title, (outcome, _) in direct.items()}
    assert any(each.object_bytes for each in cold)
    # A proxy that tunnelled everything would pass the comparison too.
    assert name in NEVER_CACHED or not any(each.object_bytes for each in cached["default"][1] if path in each.path)

    with started(site, variables, name, cached=True) as call:
        outcome, warm = call(choices["default"], [path])
    assert outcome.results == [store] and outcome.callers <= {(store, OWN[0])}
    errors = (tmp_path / "errors").read_text()
    if name in NEVER_CACHED:
        assert any(each.object_bytes for each in warm) and runs.UNUSED in errors
    else:
        assert ([each for each in warm if each.object_bytes], runs.messages(errors)) == ([], [])
        assert runs.summary(errors)["rate"] == "100 %"
