"""Stands before a real S3 server, records the requests, and plays the parts of AWS that the server lacks."""

import collections
import http.client
import http.server
import threading
import urllib.parse

Seen = collections.namedtuple("Seen", "method path query headers")


class Witness(http.server.ThreadingHTTPServer):
    """`judge` gets each request, and may return a status, headers and a body in the server's place."""

    def __init__(self, url):
        super().__init__(("127.0.0.1", 0), Passage)
        self.behind, self.url = urllib.parse.urlsplit(url).netloc, f"http://127.0.0.1:{self.server_port}"
        self.seen, self.judge = [], lambda request: None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def take(self):
        """The requests since the last call."""
        seen, self.seen = self.seen, []
        return seen


class Passage(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def do_GET(self):
        body, (path, _, query) = self.rfile.read(int(self.headers.get("content-length", 0))), self.path.partition("?")
        request = Seen(self.command, path, dict(urllib.parse.parse_qsl(query, True)), {k.lower(): v for k, v in self.headers.items()})
        self.server.seen.append(request)
        status, headers, body = self.server.judge(request) or self.forward(body)
        self.send_response_only(status)
        headers = {name.lower(): value for name, value in headers.items() if name.lower() not in ("transfer-encoding", "connection")}
        for name, value in ({"content-length": len(body)} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def forward(self, body):
        connection = http.client.HTTPConnection(self.server.behind)
        try:
            connection.request(self.command, self.path, body or None, dict(self.headers))
            answer = connection.getresponse()
            return answer.status, dict(answer.getheaders()), answer.read()
        finally:
            connection.close()

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET
