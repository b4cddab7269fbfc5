"""Stands between the nodes and a real S3 server. It notes the order of changes, and can hold them or make them fail."""

import calendar
import collections
import contextlib
import hashlib
import http.client
import http.server
import random
import select
import threading
import time
import urllib.parse

# Seconds after which a request with the fault "late" takes effect. Nodes of tests wait longer than that.
LATE_SECONDS = 1.5
# A request that was signed this many seconds ago is dropped. A silent target is marked away only later.
OLD_SECONDS = 4
QUICK_ORIGIN = {"WEIR_TEST_LATE_MILLIS": "3000"}
REFUSALS = {"denied": (403, "AccessDenied"), "broken": (500, "InternalError"), "throttled": (503, "SlowDown")}
DENIED = b"the gate denies this"
FAULTS = [*REFUSALS, "cut", "lost", "late"]


class Gate(http.server.ThreadingHTTPServer):
    """`changes` has the method and the name of each request that has changed an object. Reads always pass.

    While `is_open` is clear, changes wait, but parts pass. Each write gets a random one of `faults`, where None lets it pass.
    A body that begins with `DENIED` is always refused, and so is a copy that names the ETag of `DENIED`.
    """

    request_queue_size = 256
    # Seconds that each request takes longer.
    delay = 0
    # Whether a copy or completion that waits gets status 200 at once, as at S3.
    begins_early = False
    # The status with which CopyObject fails, as it does with 400 above 5 GiB.
    copy_status = None

    def __init__(self, url):
        super().__init__(("127.0.0.1", 0), Passage)
        self.behind, self.url = urllib.parse.urlsplit(url).netloc, f"http://127.0.0.1:{self.server_port}"
        self.is_open, self.faults, self.changes, self.calls = threading.Event(), [None], [], collections.Counter()
        self.random, self.met = random.Random(1), collections.Counter()
        self.is_open.set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.is_open.set()
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Nodes are killed in the middle of requests."""

    @contextlib.contextmanager
    def closed(self):
        self.is_open.clear()
        try:
            yield
        finally:
            self.is_open.set()

    @contextlib.contextmanager
    def failing(self, *faults):
        self.faults = faults
        try:
            yield
        finally:
            self.faults = [None]


class Passage(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def serve(self):
        gate, (path, _, query) = self.server, self.path.partition("?")
        is_write, is_upload = self.command not in ("GET", "HEAD"), "upload" in query
        is_change = is_write and (not is_upload or self.command == "POST" and "uploadId" in query)
        fault, length = gate.random.choice(gate.faults) if is_write else None, int(self.headers.get("content-length", 0))
        # Write-back needs an origin that carries a request out soon or never.
        if is_change and time.time() > calendar.timegm(time.strptime(self.headers["x-amz-date"], "%Y%m%dT%H%M%SZ")) + OLD_SECONDS:
            fault = "cut"
        gate.met[fault] += 1
        gate.calls[self.command] += 1
        body = self.rfile.read(length // 2 if fault == "cut" else length)
        copies_denied = hashlib.md5(DENIED).hexdigest() in self.headers.get("x-amz-copy-source-if-match", "")
        fault = "denied" if body.startswith(DENIED) or copies_denied else fault
        is_long = is_upload or "x-amz-copy-source" in self.headers
        if has_begun := gate.begins_early and is_change and is_long and not gate.is_open.is_set():
            self.answer(200, [("connection", "close")], b"")
        while is_change and fault != "cut" and not gate.is_open.wait(0.05):
            # The node has given up, so its request must not take effect any time later.
            fault = "cut" if select.select([self.connection], [], [], 0)[0] else fault
        is_refused_copy = gate.copy_status and "x-amz-copy-source" in self.headers and not is_upload
        if fault in REFUSALS or is_refused_copy:
            status, code = (gate.copy_status, "InvalidRequest") if is_refused_copy else REFUSALS[fault]
            text = f"<Error><Code>{code}</Code><Message>the gate says {code}</Message></Error>".encode()
            return self.answer(status, [("content-length", len(text))], text)
        self.close_connection = has_begun or fault is not None or len(body) < length
        if fault == "cut" or len(body) < length:
            return None
        if fault == "late":
            self.connection.shutdown(2)
            time.sleep(LATE_SECONDS)
        time.sleep(gate.delay)
        with contextlib.closing(http.client.HTTPConnection(gate.behind)) as origin:
            origin.request(self.command, self.path, body, dict(self.headers))
            answer = origin.getresponse()
            content = answer.read()
        if is_change and answer.status < 300:
            gate.changes.append(("DELETE" if self.command == "DELETE" else "PUT", urllib.parse.unquote(path)[1:]))
        if has_begun:
            return self.wfile.write(content)
        fields = [(name, value) for name, value in answer.getheaders() if name.lower() not in ("transfer-encoding", "content-length")]
        size = answer.getheader("content-length", 0) if self.command == "HEAD" else len(content)
        return None if fault else self.answer(answer.status, [*fields, ("content-length", size)], content)

    def answer(self, status, fields, body):
        self.send_response_only(status)
        for name, value in fields:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve
