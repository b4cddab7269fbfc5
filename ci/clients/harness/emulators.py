"""Microsoft's emulator of Azure Blob Storage and Google's of Cloud Storage, with a client of each that bypasses Weir."""

import base64
import contextlib
import json
import os
import pathlib
import signal
import subprocess
import time
from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import quote

import pytest
import requests

from .ports import free_port
from .programs import program

READY_SECONDS_MAX = 120


class Stored(NamedTuple):
    """An object as its cloud has it."""

    body: bytes
    content_type: str
    metadata: dict[str, str]


@contextlib.contextmanager
def serving(command: list[str], port: int, base: pathlib.Path, **variables: str) -> Iterator[str]:
    """Runs an emulator with its children, and gives its URL once it answers."""
    url, log = f"http://127.0.0.1:{port}", base / "emulator.log"
    with open(log, "wb") as out:
        process = subprocess.Popen(command, cwd=base, env={**os.environ, **variables}, stdin=subprocess.DEVNULL,
                                   stdout=out, stderr=out, start_new_session=True)
    try:
        end = time.monotonic() + READY_SECONDS_MAX
        while True:
            with contextlib.suppress(requests.ConnectionError):
                requests.get(url, timeout=READY_SECONDS_MAX)
                break
            assert process.poll() is None and time.monotonic() < end, log.read_text()
            time.sleep(0.1)
        yield url
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class Azure:
    """Azurite, and Microsoft's SDK."""

    scheme = "az"
    ACCOUNT, KEY = "weir", base64.b64encode(b"the key of a test account").decode()

    @classmethod
    @contextlib.contextmanager
    def started(cls, base: pathlib.Path) -> Iterator["Azure"]:
        port = free_port()
        command = [program("azurite-blob"), "--blobHost", "127.0.0.1", "--blobPort", str(port), "--location", str(base),
                   "--disableTelemetry", "--skipApiVersionCheck", "--silent"]
        with serving(command, port, base, AZURITE_ACCOUNTS=f"{cls.ACCOUNT}:{cls.KEY}") as url:
            yield cls(f"{url}/{cls.ACCOUNT}")

    def __init__(self, url: str) -> None:
        self.sdk = pytest.importorskip("azure.storage.blob", reason="azure-storage-blob is not installed")
        self.service = self.sdk.BlobServiceClient(url, {"account_name": self.ACCOUNT, "account_key": self.KEY})
        self.origin = {"provider": "az", "endpoint": url, "access_key": self.ACCOUNT, "secret_key": self.KEY}

    def create(self, bucket: str) -> None:
        self.service.create_container(bucket)

    def put(self, bucket: str, name: str, stored: Stored) -> None:
        settings = self.sdk.ContentSettings(content_type=stored.content_type)
        blob = self.service.get_blob_client(bucket, name)
        blob.upload_blob(stored.body, overwrite=True, content_settings=settings, metadata=stored.metadata)

    def get(self, bucket: str, name: str) -> Stored:
        got = self.service.get_blob_client(bucket, name).download_blob()
        return Stored(got.readall(), got.properties.content_settings.content_type, got.properties.metadata)

    def delete(self, bucket: str, name: str) -> None:
        self.service.get_blob_client(bucket, name).delete_blob()

    def names(self, bucket: str) -> list[str]:
        return sorted(self.service.get_container_client(bucket).list_blob_names())


class Google:
    """storage-testbench, and plain requests of the JSON API."""

    scheme = "gs"

    @classmethod
    @contextlib.contextmanager
    def started(cls, base: pathlib.Path) -> Iterator["Google"]:
        port = free_port()
        testbench = program("storage-testbench", "does not apply without Google's storage-testbench, which has no package")
        with serving([testbench, "--port", str(port)], port, base) as url:
            yield cls(url)

    def __init__(self, url: str) -> None:
        self.url = url
        self.origin = {"provider": "gs", "endpoint": url, "project": "test", "credentials": "anonymous"}

    def _ask(self, method: str, path: str, **arguments: object) -> requests.Response:
        answer = requests.request(method, self.url + path, timeout=120, **arguments)
        assert answer.ok, answer.text
        return answer

    def _path(self, bucket: str, name: str) -> str:
        return f"/storage/v1/b/{bucket}/o/{quote(name, safe='')}"

    def create(self, bucket: str) -> None:
        self._ask("POST", "/storage/v1/b?project=test", json={"name": bucket})

    def put(self, bucket: str, name: str, stored: Stored) -> None:
        resource = json.dumps({"name": name, "contentType": stored.content_type, "metadata": stored.metadata})
        head = f"--mark-of-a-part\r\nContent-Type: application/json\r\n\r\n{resource}\r\n"
        head += f"--mark-of-a-part\r\nContent-Type: {stored.content_type}\r\n\r\n"
        self._ask("POST", f"/upload/storage/v1/b/{bucket}/o?uploadType=multipart",
                  headers={"Content-Type": 'multipart/related; boundary=mark-of-a-part'},
                  data=head.encode() + stored.body + b"\r\n--mark-of-a-part--\r\n")

    def get(self, bucket: str, name: str) -> Stored:
        resource = self._ask("GET", self._path(bucket, name)).json()
        body = self._ask("GET", self._path(bucket, name) + "?alt=media").content
        return Stored(body, resource["contentType"], own(resource.get("metadata", {})))

    def delete(self, bucket: str, name: str) -> None:
        self._ask("DELETE", self._path(bucket, name))

    def names(self, bucket: str) -> list[str]:
        return [item["name"] for item in self._ask("GET", f"/storage/v1/b/{bucket}/o").json()["items"]]


def own(metadata: dict[str, str]) -> dict[str, str]:
    """The metadata without the notes that storage-testbench adds to each object."""
    return {name: value for name, value in metadata.items() if not name.startswith(("x_emulator", "x_testbench"))}
