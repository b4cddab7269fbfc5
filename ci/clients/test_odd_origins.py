"""Origins and web servers that answer in ways that AWS does not, and parts that only an origin knows."""

import http.server
import json
import threading
import urllib.parse

import pytest
from harness.readers import wait_for
from harness.shards import Bucket
from harness.wire import once

BODY = b"aaaaabb"
PARTS = {"1": (0, 5), "2": (5, 7)}
ETAGS = {"weak": 'W/"abc"', "parts": f'"{"0" * 32}-2"', "untold": f'"{"0" * 32}-2"'}
REDIRECTS = {"/r/utf8": "/größe".encode().decode("latin-1"), "/r/space": "/two words", "/r/up": "../up"}


class Handler(http.server.BaseHTTPRequestHandler):
    """The last part of the path says how the answer is odd."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        name, part = url.path.rpartition("/")[2], urllib.parse.parse_qs(url.query).get("partNumber")
        self.server.asked.append(url.path)
        status, body, fields = 200, BODY, {"Last-Modified": "Tue, 04 Mar 2025 05:06:07 GMT", "ETag": ETAGS.get(name)}
        if url.path in REDIRECTS:
            status, fields["Location"] = 302, REDIRECTS[url.path]
        elif name == "busy":
            status, fields["Retry-After"] = 429, "86400"
        elif part and name == "parts":
            start, end = PARTS[part[0]]
            status, body = 206, BODY[start:end]
            fields |= {"Content-Range": f"bytes {start}-{end - 1}/7", "x-amz-mp-parts-count": 2}
        if name == "chunked":
            fields["Transfer-Encoding"], body = "chunked", b"7\r\n%s\r\n0\r\n\r\n" % BODY
        elif name == "closed":
            fields["Connection"] = "close"
        else:
            fields["Content-Length"] = len(body)
        self.send_response(status)
        for field in (field for field in fields.items() if field[1] is not None):
            self.send_header(*field)
        self.end_headers()
        self.wfile.write(body if self.command == "GET" else b"")

    do_HEAD = do_GET


@pytest.fixture(scope="module")
def server():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as made:
        made.asked, made.url = [], f"http://127.0.0.1:{made.server_port}"
        threading.Thread(target=made.serve_forever, daemon=True).start()
        yield made
        made.shutdown()


@pytest.fixture(scope="module")
def tier(start, server):
    return start("odd", origins=[server.url])


@pytest.mark.parametrize("name, etag", [("chunked", None), ("weak", 'W/"abc"'), ("plain", None)])
def test_an_object_comes_without_its_size_or_a_strong_etag(tier, name, etag):
    head = once(tier.port, "HEAD", f"/odd/{name}")
    assert (head.header("content-length"), head.header("etag")) == ("7", etag)
    for _ in ("cold", "warm"):
        got = once(tier.port, "GET", f"/odd/{name}")
        assert (got.status, got.body) == (200, BODY) and etag in (None, got.header("etag"))
    if etag:
        assert once(tier.port, "GET", f"/odd/{name}", headers=[("If-None-Match", etag)]).status == 304


def test_an_object_whose_end_nothing_shows_is_refused(tier):
    got = once(tier.port, "GET", "/odd/closed")
    assert got.status >= 500 and b"without a size" in got.body


def test_parts_are_those_of_the_origin(tier):
    for _ in ("cold", "warm"):
        for number, (start, end) in reversed(PARTS.items()):
            for method, body in [("HEAD", b""), ("GET", BODY[start:end])]:
                got = once(tier.port, method, f"/odd/parts?partNumber={number}")
                assert (got.status, got.body, got.header("x-amz-mp-parts-count")) == (206, body, "2")
                assert got.header("content-range") == f"bytes {start}-{end - 1}/7"
        assert once(tier.port, "GET", "/odd/parts?partNumber=3").status == 416
        assert once(tier.port, "GET", "/odd/parts").body == BODY
    # This origin ignores partNumber.
    whole = once(tier.port, "GET", "/odd/untold?partNumber=1")
    assert (whole.body, whole.header("x-amz-mp-parts-count")) == (BODY, None)


def test_downloads_follow_untidy_links_and_do_not_insist(tier, server):
    bucket = Bucket(tier.url, "web").create()
    links = ["\ufeff" + server.url + "/busy", *(f"{server.url}{path}\r" for path in REDIRECTS)]
    order = {"type": "multi", "bucket": {"name": "web", "provider": "ais"}, "objects": links}
    job = json.loads(bucket.ask("POST", "download", order, {"Dload-Allow-Private-Egress": "true"}).read())

    def state():
        return json.loads(bucket.ask("GET", "download", job).read())

    wait_for(lambda: (now := state())["finished_cnt"] + now["error_cnt"] == len(links))
    assert bucket.names() == ["space", "up", "utf8"]
    assert {"/gr%C3%B6%C3%9Fe", "/two%20words", "/up"} <= set(server.asked)
    assert "wants no request for 86400 s" in state()["download_errors"][0]["error"]


def test_malformed_numbers_and_markers_are_refused_by_their_codes(tier):
    Bucket(tier.url, "codes").create()
    complete = once(tier.port, "POST", "/codes/o?uploadId=1", b"", [("x-amz-mp-object-size", "size")])
    assert b"<Code>InvalidRequest<" in complete.body
    assert b"<Code>InvalidArgument<" in once(tier.port, "GET", "/codes?uploads&key-marker=k&upload-id-marker=x").body
    assert once(tier.port, "GET", f"/codes?uploads&key-marker=k&upload-id-marker={'0' * 32}").status == 200
