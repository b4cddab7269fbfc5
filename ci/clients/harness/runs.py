"""Starts `weir run`, and reads what it prints."""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys

from .node import ORIGIN_KEYS, binary, search_path

NOBODY = 65534
# The capability only lets the user read the programs, which may be in root's home directory.
AS_NOBODY = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--inh-caps=+dac_read_search",
             "--ambient-caps=+dac_read_search"]
SUMMARY = re.compile(r"weir: (?P<read>.+) read, hit rate (?P<rate>-|\d+ %), (?P<origin>.+) from the origin(, in a pool of (?P<pool>\d+))?")
WAITS = re.compile(r"(?:weir: )?(?P<hits>\d+) hits? in (?P<uri>.+) waited [\d.]+ [um]?s for revalidation(?:, [\d.]+ [um]?s each)?"
                   r"(?:\. If its objects never change: (?P<remedy>.+)|\. Some of its objects have (?P<changed>changed))?")
UNUSED = "weir: nothing was read through the cache."
# The beginning of a shell command that signs its request as the run's own identity.
CURL = ('curl -sS --aws-sigv4 aws:amz:us-east-1:s3 --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" '
        '-H "x-amz-content-sha256: UNSIGNED-PAYLOAD"')


def variables(origin, home, **more):
    """The environment of a user of this origin. A value of None removes a variable."""
    kept = {name: os.environ[name] for name in ("WEIR_IO_BACKEND", "PYTHONPATH") if name in os.environ}
    all_ = {"PATH": search_path(), "HOME": home, "AWS_ENDPOINT_URL": origin, "AWS_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true", **ORIGIN_KEYS, **kept, **more}
    return {name: str(value) for name, value in all_.items() if value is not None}


def command(*words, flags=()):
    return [binary(), "run", *map(str, flags), "--", *map(str, words)]


def run(environment, *words, flags=(), before=(), status=0, given=""):
    done = subprocess.run([*before, *command(*words, flags=flags)], env=environment, cwd=environment["HOME"], input=given,
                          capture_output=True, text=True, timeout=300)
    assert done.returncode == status, done.stderr
    return done


class Job:
    """A run whose program only waits. The test takes its `variables`, and so acts as that program."""

    def __init__(self, process):
        self.process, self.variables, self.errors = process, json.loads(process.stdout.readline()), None

    def s3(self, endpoint=None, key=None, verify=None, **settings):
        """A client of the run's origin with the run's key, unless others are named."""
        import boto3
        from botocore.config import Config

        get = self.variables.get
        key = key or [get(name, "any") for name in ORIGIN_KEYS]
        proxies = {scheme: get(name) for scheme, name in (("http", "http_proxy"), ("https", "HTTPS_PROXY")) if get(name)}
        config = Config(**{"retries": {"mode": "standard"}, "proxies": {} if endpoint == get("WEIR_ENDPOINT") else proxies, **settings})
        return boto3.client("s3", endpoint_url=endpoint or get("AWS_ENDPOINT_URL"), region_name="us-east-1", aws_access_key_id=key[0],
                            aws_secret_access_key=key[1], verify=get("AWS_CA_BUNDLE") if verify is None else verify, config=config)


@contextlib.contextmanager
def job(environment, flags=()):
    """Yields a `Job`, which has its `errors` afterwards."""
    code = "import json, os, sys; print(json.dumps(dict(os.environ)), flush=True); sys.stdin.read()"
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(command(sys.executable, "-c", code, flags=flags), env=environment, text=True, **pipes) as process:
        yield (started := Job(process))
        started.errors = process.communicate(timeout=60)[1]
    assert process.returncode == 0, started.errors


def summary(errors):
    """The fields of the last line."""
    found = SUMMARY.fullmatch(errors.splitlines()[-1])
    assert found, errors
    return found.groupdict()


def waits(text):
    """The hits that have waited for revalidation and the advice, by directory. `weir cache` and `weir top` have such lines too."""
    lines = filter(None, map(WAITS.fullmatch, text.splitlines()))
    return {line["uri"]: (int(line["hits"]), line["remedy"] or line["changed"]) for line in lines}


def curl_as_nobody(*words):
    """The status and the body of a request by another user. It needs root."""
    output = subprocess.run([*AS_NOBODY, "curl", "-s", "-L", "--noproxy", "*", "-w", "%{http_code}", *words], capture_output=True).stdout
    return int(output[-3:]), output[:-3]


def messages(errors):
    """Weir's lines other than its report."""
    lines = [line for line in errors.splitlines() if line.startswith("weir: ") and not line.startswith(UNUSED)]
    return [line for line in lines if not (SUMMARY.fullmatch(line) or WAITS.fullmatch(line))]


def processes(home):
    """The command lines of the live processes whose HOME this is, by their IDs."""
    found = {}
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            if f"HOME={home}".encode() in (path / "environ").read_bytes().split(b"\0"):
                found[int(path.name)] = (path / "cmdline").read_text().replace("\0", " ")
        except OSError:
            continue
    return found
