"""Stands before a real S3 server, makes the changes of chosen keys fail, and records the changes that the server carries out."""

import collections
import contextlib
import dataclasses
import http.client
import http.server
import re
import socket
import struct
import threading
import time
import urllib.parse

# Each fault but the first meets only the first change of its key.
FAULTS = {
    "throttled": "all changes get 503 for THROTTLED_SECONDS, from the first such change in the bucket on",
    "hung": "the request gets no answer and has no effect, and its connection is reset after `release`",
    "reset": "the connection is reset, and the request has no effect",
    "lost": "the request takes effect, and the connection is reset",
    "late": "the request takes effect, and its answer waits for `release`",
    "delayed": "the request takes effect after `release`",
}
# Several times the timeout of a client.
THROTTLED_SECONDS = 10


@dataclasses.dataclass
class Key:
    fault: str | None = None
    first_change: float | None = None
    released: threading.Event = dataclasses.field(default_factory=threading.Event)
    # For each change that took effect, in the order of the effects: when it had arrived, its request line, and its fault.
    effects: list[tuple[float, str, str | None]] = dataclasses.field(default_factory=list)
    lock: threading.Lock = dataclasses.field(default_factory=threading.Lock)


class FaultyOrigin(http.server.ThreadingHTTPServer):
    """`keys` has an entry for each "BUCKET/KEY". Reads and parts of uploads always pass."""

    request_queue_size = 1024

    def __init__(self, url):
        super().__init__(("127.0.0.1", 0), Passage)
        self.behind, self.url = urllib.parse.urlsplit(url).netloc, f"http://127.0.0.1:{self.server_port}"
        self.keys, self.last_change = collections.defaultdict(Key), time.monotonic()
        self.throttled_since = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        for key in list(self.keys.values()):
            key.released.set()
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Clients give up in the middle of requests."""

    def release(self, name):
        self.last_change = time.monotonic()
        self.keys[name].released.set()


class Passage(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def read_body(self):
        """The body with its framing, which the signature may cover."""
        if "chunked" not in self.headers.get("transfer-encoding", ""):
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        body = b""
        while size := int((line := self.rfile.readline()).split(b";")[0], 16):
            body += line + self.rfile.read(size + 2)
        while line.strip():
            body, line = body + line, self.rfile.readline()
        return body + line

    def changed_key(self, body):
        path, _, query = self.path.partition("?")
        name, query = urllib.parse.unquote(path).strip("/"), urllib.parse.parse_qs(query, keep_blank_values=True)
        if self.command == "POST" and "delete" in query:
            [key] = re.findall(r"<Key>(.*?)</Key>", body.decode())
            return f"{name}/{key}"
        is_change = "uploadId" in query if self.command == "POST" else self.command in ("PUT", "DELETE") and "uploadId" not in query
        return name if is_change else None

    def serve(self):
        origin, body = self.server, self.read_body()
        if not (name := self.changed_key(body)):
            return self.answer(*self.forward(body))
        key = origin.keys[name]
        origin.last_change = arrived = time.monotonic()
        with key.lock:
            is_first, key.first_change = key.first_change is None, key.first_change or arrived
        fault = key.fault if is_first else None
        if key.fault == "throttled" and arrived < origin.throttled_since.setdefault(name.split("/")[0], arrived) + THROTTLED_SECONDS:
            text = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"
            return self.answer(503, [("content-length", len(text))], text)
        if fault in ("hung", "delayed"):
            key.released.wait()
        if fault in ("hung", "reset"):
            return self.reset()
        with key.lock:
            answer = self.forward(body)
            if answer[0] < 300:
                key.effects.append((arrived, self.requestline, fault))
        if fault == "late":
            key.released.wait()
        return self.reset() if fault == "lost" else self.answer(*answer)

    def forward(self, body):
        with contextlib.closing(http.client.HTTPConnection(self.server.behind, timeout=120)) as origin:
            origin.request(self.command, self.path, body, dict(self.headers))
            answer = origin.getresponse()
            content = answer.read()
        fields = [(name, value) for name, value in answer.getheaders() if name.lower() not in ("transfer-encoding", "content-length")]
        size = answer.getheader("content-length", 0) if self.command == "HEAD" else len(content)
        return answer.status, [*fields, ("content-length", size)], content

    def reset(self):
        self.close_connection = True
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.connection.close()

    def answer(self, status, fields, body):
        self.send_response_only(status)
        for name, value in fields:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve
