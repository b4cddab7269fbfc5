"""SeaweedFS and `rclone serve s3` as origins. Each function yields the URL of a server that takes `ORIGIN_KEYS`."""

import contextlib
import os
import pathlib
import shutil
import subprocess
from collections.abc import Callable, Iterator

import pytest

from .minio import direct
from .node import ORIGIN_KEYS, search_path
from .ports import free_port
from .programs import program
from .readers import wait_for

Scratch = Callable[[str], pathlib.Path]


@contextlib.contextmanager
def serving(command: list, home: pathlib.Path, port: int) -> Iterator[str]:
    from botocore.exceptions import BotoCoreError, ClientError

    url = f"http://127.0.0.1:{port}"
    client = direct(url)

    def is_ready() -> bool:
        assert server.poll() is None, (home / "log").read_text()
        with contextlib.suppress(BotoCoreError, ClientError):
            return bool(client.list_buckets())
        return False

    environment = {"HOME": str(home), **ORIGIN_KEYS}
    with open(home / "log", "wb") as log, subprocess.Popen(command, env=environment, cwd=home, stdout=log, stderr=log) as server:
        try:
            wait_for(is_ready)
            yield url
        finally:
            server.kill()


def seaweedfs(scratch: Scratch):
    home = scratch("seaweedfs")
    ports = {f"{part}.{kind}": free_port() for part in ("master", "volume", "filer", "s3") for kind in ("port", "port.grpc")}
    flags = {
        "dir": home, "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "s3.port.iceberg": 0, "master.telemetry": "false",
        "filer.localSocket": "filer.sock", "s3.localSocket": "s3.sock",
        "master.electionTimeout": "500ms", "master.volumeSizeLimitMB": 8, "volume.max": 1000, **ports,
    }
    return serving([program("weed"), "server", "-s3", *(f"-{name}={value}" for name, value in flags.items())], home, ports["s3.port"])


def rclone(scratch: Scratch):
    # Debian's rclone comes first on the PATH, but has no S3 server.
    paths = filter(None, (shutil.which("rclone", path=folder) for folder in search_path().split(os.pathsep)))
    able = (path for path in paths if b"--auth-key" in subprocess.run([path, "serve", "s3", "--help"], capture_output=True).stdout)
    path = next(able, None) or pytest.skip("no rclone with `serve s3` is installed")
    port, key = free_port(), "{AWS_ACCESS_KEY_ID},{AWS_SECRET_ACCESS_KEY}".format(**ORIGIN_KEYS)
    return serving([path, "serve", "s3", "--addr", f"127.0.0.1:{port}", "--auth-key", key, scratch("rclone")], scratch("rclone-home"), port)
