"""MinIO as an origin."""

import base64
import contextlib
import pathlib
import subprocess
from collections.abc import Callable, Iterator

from .node import ORIGIN_KEYS
from .ports import free_port
from .programs import program
from .readers import lose, wait_for


def direct(url: str):
    """A client with the origin's keys. It repeats no request."""
    import boto3
    from botocore.config import Config

    keys = {"aws_access_key_id": ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], "aws_secret_access_key": ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]}
    return boto3.client("s3", endpoint_url=url, **keys, region_name="us-east-1", config=Config(retries={"total_max_attempts": 1}))


@contextlib.contextmanager
def minio(scratch: Callable[[str], pathlib.Path], port: int = 0, **variables: str) -> Iterator[str]:
    """Yields the URL of a server that takes `ORIGIN_KEYS`, and can encrypt with the KMS key `test`."""
    port = port or free_port()
    environment = {
        "MINIO_ROOT_USER": ORIGIN_KEYS["AWS_ACCESS_KEY_ID"],
        "MINIO_ROOT_PASSWORD": ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"],
        "MINIO_KMS_SECRET_KEY": "test:" + base64.b64encode(bytes(range(32))).decode(),
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
        "HOME": str(scratch("minio-home")),
        **variables,
    }
    command = [program("minio"), "server", "--quiet", "--address", f"127.0.0.1:{port}", scratch("minio")]
    with subprocess.Popen(command, env=environment) as server:
        try:
            wait_for(lambda: lose(port, "/minio/health/cluster")[0] == 200)
            yield f"http://127.0.0.1:{port}"
        finally:
            server.kill()
