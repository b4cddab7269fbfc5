"""Sends the reads of a botocore client to the owners of their objects.

A request stays as botocore has signed it, including its `Host`, and only takes another connection. If that gives no
definite response, botocore sends the same request to its endpoint, with all of its retries left. While the endpoint is
down, another gateway takes its place.
"""

import contextlib
import copy
import io
import logging
import os
import re
import resource
import threading
import time
import warnings
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

from botocore.exceptions import BotoCoreError, ClientError, IncompleteReadError
from botocore.httpsession import URLLib3Session, get_cert_path
from urllib3.exceptions import HTTPError

from weir._native import Node, Router

# The longest silence of an owner. By then the cluster has marked a hung host offline, so the endpoint fails over at once.
SILENCE_SECONDS_MAX = 10
# Gateways that one attempt asks while the endpoint is down.
STANDBYS_MAX = 2
# The pause after a failed attempt to resolve a bucket's name.
RESOLVE_PAUSE_SECONDS = 60
# Buckets whose URIs are remembered.
BUCKETS_MAX = 1024
# The endpoint would relay these statuses unchanged. It may overcome any other.
DEFINITE = {200, 206, 304, 404, 412, 416}

log = logging.getLogger("weir")


def install(client: Any) -> None:
    session = getattr(getattr(client, "_endpoint", None), "http_session", None)
    if not isinstance(session, URLLib3Session) or client.meta.service_model.service_name != "s3":
        raise TypeError(f"expected a synchronous S3 client, such as boto3.client('s3') or resource.meta.client, got {client!r}")
    endpoint = client.meta.endpoint_url
    if session._proxy_config.proxy_url_for(endpoint) or urlsplit(endpoint).path.strip("/") not in ("", "s3"):
        warnings.warn(f"weir.route has no effect, because the client reaches {endpoint} through a proxy", stacklevel=3)
        return
    hooks = Hooks(client)
    relayed: dict[str, object] = {"before-send": hooks.relay, "response-received": hooks.end}
    routed = {**relayed, "before-parameter-build": hooks.begin, "before-send": hooks.send}
    for operation, events in ("GetObject", routed), ("HeadObject", routed), ("HeadBucket", relayed):
        for event, hook in events.items():
            client.meta.events.register_last(f"{event}.s3.{operation}", hook, unique_id=f"weir.{event}.{operation}")


class Hooks:
    """Threads share this without a lock, which a fork could leave held. A race only builds something twice."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._call = threading.local()
        self._buckets: dict[str, tuple[str | None, float]] = {}
        self._router: tuple[object, Router] | None = None
        self._session = os.getpid(), _session_like(client)

    def begin(self, params: dict[str, Any], **_: object) -> None:
        self._call.params = params

    def send(self, request: Any, **_: object) -> Any:
        """The response of the owner, a hot replica or a gateway. `None` leaves the request to botocore."""
        params = self._call.params
        node = self._find(params)
        response = node and self._ask(node, request, {"Weir-Route": str(node.map_version)})
        if response and response.status_code == 421:
            node = self._find(params, response.headers.get("Weir-Hot", ""))
            response = node and self._ask(node, request, {})
        if not node or not response or response.status_code not in DEFINITE:
            return self.relay(request)
        if request.method == "GET" and response.status_code < 300 and all(name in response.headers for name in ("ETag", "Content-Length")):
            response.raw = self._resumable(response, node, params)
        return response

    def relay(self, request: Any, **_: object) -> Any:
        """The response of another gateway, if the endpoint is down. botocore treats any status as the endpoint's."""
        for _attempt in range(STANDBYS_MAX):
            if not self._router or not (node := self._router[1].standby()):
                break
            if response := self._ask(node, request, {}):
                return response
        return None

    def end(self, exception: Exception | None, **_: object) -> None:
        if exception and self._router:
            self._router[1].doubt_endpoint()

    def _ask(self, node: Node, request: Any, headers: dict[str, str]) -> Any:
        if self._session[0] != os.getpid():
            self._session = os.getpid(), _session_like(self._client)
        url, routed = urlsplit(request.url), copy.copy(request)
        host = url.netloc.lower().removesuffix(":443" if url.scheme == "https" else ":80")
        routed.url = url._replace(netloc=urlsplit(node.url).netloc).geturl()
        routed.headers = type(request.headers)({"Host": host, **request.headers, **headers})
        try:
            response = self._session[1].send(routed)
            if response.status_code >= 300:
                # Reading the body releases the connection.
                log.debug("%s responded with %d: %s", node.url, response.status_code, response.content)
        except (BotoCoreError, HTTPError) as error:
            log.info("failing over from %s: %s", node.url, error)
            node.note_failure()
            return None
        node.note_map(int(response.headers.get("Weir-Map", 0)))
        return response

    def _resumable(self, response: Any, node: Node, params: dict[str, Any]) -> "Body":
        size, etag = int(response.headers["Content-Length"]), response.headers["ETag"]
        start = int(found[1]) if (found := re.match(r"bytes (\d+)", response.headers.get("Content-Range", ""))) else 0

        def resume(offset: int) -> Any:
            node.note_failure()
            rest = params | {"Range": f"bytes={start + offset}-{start + size - 1}", "IfMatch": etag}
            rest.pop("PartNumber", None)
            return self._client.get_object(**rest)["Body"]

        return Body(response.raw, size, resume)

    def _find(self, params: dict[str, Any], target: str | None = None) -> Node | None:
        try:
            router, bucket = self._current_router(), self._resolve(params["Bucket"])
            return router.find(f"{bucket}/{params['Key']}", target) if bucket else None
        except (BotoCoreError, ClientError, FileNotFoundError, ValueError) as error:
            log.info("not routing a read of the bucket %s: %s", params["Bucket"], error)
            return None

    def _resolve(self, name: str) -> str | None:
        """The URI of a bucket. Placement depends on its provider, which an S3 request does not name."""
        uri, due = self._buckets.get(name, (None, 0))
        if not uri and due <= time.monotonic():
            if len(self._buckets) >= BUCKETS_MAX:
                self._buckets.clear()
            due = time.monotonic() + RESOLVE_PAUSE_SECONDS
            self._buckets[name] = None, due
            uri = self._client.head_bucket(Bucket=name)["ResponseMetadata"]["HTTPHeaders"].get("weir-bucket")
            self._buckets[name] = uri, due
        return uri

    def _current_router(self) -> Router:
        """A router with the client's present key and certificates, and with nothing from the environment."""
        session, credentials = self._session[1], self._client._request_signer._credentials
        key = credentials.get_frozen_credentials()[:3] if credentials else ()
        files = get_cert_path(session._verify), session._cert_file, session._key_file or session._cert_file
        identity = key, [os.stat(file).st_mtime_ns for file in files if file]
        if not self._router or self._router[0] != identity:
            variables: dict[str, object] = {name: None for name in os.environ if name.startswith(("AWS_", "WEIR_", "AIS_"))}
            variables.update(dict.fromkeys(["WEIR_ENDPOINT", "AWS_ENDPOINT_URL"], self._client.meta.endpoint_url))
            variables.update(zip(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"], key, strict=False))
            variables.update(zip(["AIS_CLIENT_CA", "AIS_CRT", "AIS_CRT_KEY"], files, strict=True), AIS_SKIP_VERIFY_CRT=not session._verify)
            previous = self._router[1] if self._router else None
            self._router = identity, Router([(name, str(value or "")) for name, value in variables.items()], previous)
        return self._router[1]


def _session_like(client: Any) -> Any:
    """Connections with the client's settings, but with short timeouts and for more than urllib3's ten hosts."""
    config, own = client.meta.config, client._endpoint.http_session
    timeout = [min(seconds or SILENCE_SECONDS_MAX, SILENCE_SECONDS_MAX) for seconds in (config.connect_timeout, config.read_timeout)]
    session = URLLib3Session(own._verify, None, timeout, config.max_pool_connections, own._socket_options, config.client_cert)
    descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    session._manager.pools._maxsize = max(32, descriptors // 2 // config.max_pool_connections)
    return session


class Body(io.BufferedIOBase):
    """The body of a response. If its connection breaks, `resume` requests the rest of the same version."""

    def __init__(self, stream: Any, size: int, resume: Callable[[int], Any]) -> None:
        self._stream, self._size, self._offset = stream, size, 0
        self._resume: Callable[[int], Any] | None = resume

    def read(self, amt: int | None = None) -> bytes:
        if self.closed:
            raise ValueError("read of a closed body")
        left = self._size - self._offset
        wanted = left if amt is None or amt < 0 else min(amt, left)
        data = b""
        with contextlib.suppress(HTTPError):
            data = self._stream.read(None if wanted == left else wanted)
        if len(data) < wanted and self._resume:
            self._stream.close()
            self._stream, self._resume = self._resume(self._offset), None
            return self.read(wanted)
        if len(data) < wanted:
            raise IncompleteReadError(actual_bytes=self._offset + len(data), expected_bytes=self._size)
        self._offset += len(data)
        return data

    read1 = read

    def readable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._offset

    def close(self) -> None:
        self._stream.close()
        super().close()

    def __getattr__(self, name: str) -> Any:
        # botocore and some programs use further attributes of urllib3's response.
        return getattr(self._stream, name)
