"""`weir server`, as docs/examples/compose.yaml starts it."""

import contextlib
import os
import string
import subprocess

import yaml

from .losses import until
from .node import ORIGIN_KEYS, ROOT, binary
from .ports import free_port

SERVICE = yaml.safe_load((ROOT / "docs/examples/compose.yaml").read_text())["services"]["s3"]
# The variables that the compose file takes from its user. MinIO has the same key in the tests.
KEY = {"S3_USER": ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], "S3_PASSWORD": ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]}
VARIABLES = {name: string.Template(value).substitute(KEY) for name, value in SERVICE["environment"].items()}


def command(directory, port):
    return [binary(), *SERVICE["command"].replace("/data", str(directory)).split(), "--address", f"127.0.0.1:{port}"]


@contextlib.contextmanager
def server(directory, *flags, **variables):
    """Yields the port when the compose file's health check has passed. The log is beside the directory."""
    port = free_port()
    check = [binary(), *(word.replace("9000", str(port)) for word in SERVICE["healthcheck"]["test"][2:])]

    def is_healthy():
        assert process.poll() is None, directory.with_suffix(".log").read_text()
        return subprocess.run(check, capture_output=True).returncode == 0

    with (open(directory.with_suffix(".log"), "wb") as log,
          subprocess.Popen([*command(directory, port), *flags], env=os.environ | VARIABLES | variables, stderr=log) as process):
        try:
            until("a healthy node", is_healthy)
            yield port
        finally:
            process.terminate()
