"""A node behind a proxy. The proxy plays every origin itself, so no name is resolved and nothing leaves this host."""

import base64
import http.server
import ssl
import threading

import pytest
from harness.authority import Authority
from harness.node import ORIGIN_KEYS
from harness.wire import once

HOST = "origin.invalid"
LOGIN = "Basic " + base64.b64encode(b"ann:p@ss").decode()
ROLE = (b"<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult>"
        b"<Credentials><AccessKeyId>role</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>"
        b"<Expiration>2999-01-01T00:00:00Z</Expiration></Credentials>"
        b"</AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>")


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self, body: bytes = b"bytes") -> None:
        self.server.seen.append((self.command, self.path, self.headers["Proxy-Authorization"]))
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"1"')
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    do_GET = do_HEAD = answer

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(ROLE)

    def do_CONNECT(self) -> None:
        self.answer(b"")
        with self.server.tls.wrap_socket(self.connection, server_side=True) as tunnel:
            Handler(tunnel, self.client_address, self.server)
        self.close_connection = True

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def proxy(tmp_path):
    authority = Authority(tmp_path)
    authority.sign("origin", host=f"DNS:{HOST}")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.seen, server.tls = [], ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.tls.load_cert_chain(authority / "origin.pem", authority / "origin.key")
        url = f"http://ann:p%40ss@127.0.0.1:{server.server_port}"
        server.variables = {"http_proxy": url, "https_proxy": url, "no_proxy": "other.invalid", "AWS_CA_BUNDLE": str(authority / "ca.pem")}
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_plain_requests_have_whole_urls(start, proxy):
    node = start("plain", origins=[f"http://{HOST}"], environment=ORIGIN_KEYS | proxy.variables)
    assert once(node.port, "GET", "/s3/data/o").body == b"bytes"
    assert ("GET", f"http://{HOST}/data/o", LOGIN) in proxy.seen


def test_origins_and_credential_services_are_reached_through_tunnels(start, proxy, tmp_path):
    (tmp_path / "token").write_text("web")
    role = {"HOME": str(tmp_path), "AWS_ACCESS_KEY_ID": "", "AWS_PROFILE": "", "AWS_ROLE_ARN": "r",
            "AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"), "AWS_ENDPOINT_URL_STS": f"https://{HOST}:8443"}
    node = start("tunnel", origins=[f"https://{HOST}"], origin_fields={"credentials": "aws"}, environment=role | proxy.variables)
    assert once(node.port, "GET", "/s3/data/o").body == b"bytes"
    assert proxy.seen[:3] == [("CONNECT", f"{HOST}:8443", LOGIN), ("POST", "/", None), ("CONNECT", f"{HOST}:443", LOGIN)]
    assert ("GET", "/data/o", None) in proxy.seen, "the origin does not get the proxy's password"


def test_an_unknown_authority_is_refused(start, proxy):
    variables = proxy.variables | {"AWS_CA_BUNDLE": "/nonexistent"}
    node = start("unknown", origins=[f"https://{HOST}"], environment=ORIGIN_KEYS | variables)
    answer = once(node.port, "GET", "/s3/data/o")
    assert answer.status == 503 and b"certificate" in answer.body
    assert "AWS_CA_BUNDLE is ignored" in node.log()


def test_an_origin_on_this_host_is_reached_directly(start, proxy):
    node = start("direct", origins=[f"http://127.0.0.1:{proxy.server_port}"], environment=ORIGIN_KEYS | proxy.variables)
    assert once(node.port, "GET", "/s3/data/o").body == b"bytes"
    assert ("GET", "/data/o", None) in proxy.seen
