"""Three MinIO servers with the same bucket names, behind a front that records each request. One of them plays AWS.

Programs run in a network namespace that holds only the front, and know the stores by the names of their own `/etc/hosts`.
So no client can reach a real service, whatever it makes of its settings. The namespaces need root.
"""

import concurrent.futures
import contextlib
import http.client
import http.server
import json
import pathlib
import re
import ssl
import subprocess
import threading
import urllib.parse
from typing import NamedTuple

from faults import own_namespaces, run

from .authority import Authority
from .minio import direct, minio
from .node import ORIGIN_KEYS
from .programs import program

BUCKETS = "data", "public"
DOMAINS = {"first": ["first.test"], "second": ["second.test"], "aws": ["s3.amazonaws.com", "s3.us-east-1.amazonaws.com"]}
NAMES = {prefix + domain: store for store, domains in DOMAINS.items() for domain in domains for prefix in ("", "data.", "public.")}
# Go's programs use no proxy for a loopback address, so all URLs have names.
FIRST, FIRST_PLAIN, SECOND, AWS = "https://first.test:9000", "http://first.test", "https://second.test", "https://s3.us-east-1.amazonaws.com"
# The second store, on the first one's host.
NEIGHBOUR = "https://first.test:9001"
# Every store has this key.
OWN = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]
# The second store has the first of these. The other stores have the second, which may only read.
OTHER, READER = ("other-key", "other-secret"), ("reader-key", "reader-secret")
# The front refuses all requests for this host.
NO_METADATA = "http://127.0.0.1"
SYSTEM_BUNDLE = pathlib.Path("/etc/ssl/certs/ca-certificates.crt")


class Request(NamedTuple):
    store: str
    host: str
    method: str
    path: str
    # None if the request is not signed.
    key: str | None
    status: int
    # The bytes of an object in the response.
    object_bytes: int


class Front(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def do_GET(self):
        body, host = self.body(), self.headers["host"]
        store = "second" if NEIGHBOUR.endswith(host) else NAMES.get(host.partition(":")[0])
        status, headers, body = self.forward_to(self.server.urls[store], body) if store else (404, {}, b"")
        if store:
            key = re.search(r"(?:Credential=|AWSAccessKeyId=|^AWS )([\w-]+)", self.headers.get("authorization", self.path))
            is_object = self.command == "GET" and "etag" in map(str.lower, headers)
            self.server.seen.append(Request(store, host, self.command, self.path, key and key[1], status, len(body) * is_object))
        self.answer(status, headers, body)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

    def body(self):
        if self.headers.get("transfer-encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        chunks = []
        while size := int(self.rfile.readline(), 16):
            chunks.append(self.rfile.read(size + 2)[:-2])
        self.rfile.readline()
        return b"".join(chunks)

    def forward_to(self, url, body):
        """Keeps the framing, because a signature may cover it."""
        with contextlib.closing(http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc)) as connection:
            connection.request(self.command, self.path, body or None, dict(self.headers), encode_chunked=True)
            answer = connection.getresponse()
            return answer.status, dict(answer.getheaders()), answer.read()

    def answer(self, status, headers, body):
        self.send_response_only(status)
        headers = {name.lower(): value for name, value in headers.items() if name.lower() not in ("transfer-encoding", "connection")}
        for name, value in ({"content-length": len(body)} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


class Listener(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, port, context, urls, seen):
        super().__init__(("127.0.0.1", port), Front)
        self.urls, self.seen = urls, seen
        if context:
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

    def handle_error(self, *_):
        """A client may leave at any time. It reports every other failure itself."""


class Stores:
    """`bundle` has the system's authorities and the stores' private one. The programs find it in the system's place too."""

    def __init__(self, inside, seen, bundle):
        self._inside, self._seen, self.bundle = inside, seen, bundle

    def start(self, command, **options):
        """`subprocess.Popen` in the namespaces."""
        return self._inside.submit(subprocess.Popen, command, **options).result()

    def take(self):
        """The requests since the last call."""
        return [self._seen.pop(0) for _ in range(len(self._seen))]


def policy(bucket, actions, **more):
    statement = {"Effect": "Allow", "Action": actions, "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"], **more}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def prepare(store, url, home):
    client = direct(url)
    for bucket in BUCKETS:
        client.create_bucket(Bucket=bucket)
    client.put_bucket_policy(Bucket="public", Policy=policy("public", ["s3:GetObject", "s3:ListBucket"], Principal="*"))
    key, actions = (OTHER, ["s3:*"]) if store == "second" else (READER, ["s3:GetObject", "s3:ListBucket"])
    (home / "policy.json").write_text(policy("data", actions))
    variables = {"HOME": home, "MC_HOST_store": url.replace("//", f"//{':'.join(OWN)}@")}
    run(program("mc"), "admin", "user", "svcacct", "add", "store", OWN[0], "--access-key", key[0], "--secret-key", key[1],
        "--policy", home / "policy.json", env=variables)


@contextlib.contextmanager
def stores(scratch):
    base, seen = scratch("stores"), []
    authority = Authority(base)
    authority.sign("front", host=",".join(f"DNS:{name}" for name in NAMES))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(base / "front.pem", base / "front.key")
    (base / "bundle.pem").write_text(SYSTEM_BUNDLE.read_text() + (base / "ca.pem").read_text())
    (base / "hosts").write_text(f"127.0.0.1 localhost {' '.join(NAMES)}\n")

    def enter():
        run("ip", "link", "set", "lo", "up")
        run("mount", "--bind", base / "hosts", "/etc/hosts")
        run("mount", "--bind", base / "bundle.pem", SYSTEM_BUNDLE)
        return [stack.enter_context(Listener(port, port != 80 and context, urls, seen)) for port in (80, 443, 9000, 9001)]

    # Only the executor's thread is in the namespaces. The front's threads are outside, where they reach MinIO.
    with contextlib.ExitStack() as stack:
        urls = {store: stack.enter_context(minio(scratch, MINIO_DOMAIN=",".join(domains))) for store, domains in DOMAINS.items()}
        for store, url in urls.items():
            prepare(store, url, base)
        inside, namespaces = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1)), contextlib.ExitStack()
        inside.submit(namespaces.enter_context, own_namespaces(base)).result()
        stack.callback(lambda: inside.submit(namespaces.close).result())
        for listener in inside.submit(enter).result():
            threading.Thread(target=listener.serve_forever, daemon=True).start()
            stack.callback(listener.shutdown)
        yield Stores(inside, seen, base / "bundle.pem")
