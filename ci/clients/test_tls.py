"""HTTPS with real clients, against one node and against a cluster whose gateway redirects."""

import base64
import concurrent.futures
import http.server
import json
import os
import re
import shutil
import ssl
import subprocess
import threading
import time

import pytest
from harness import data, programs
from harness.authority import Authority
from harness.node import binary
from harness.origin import Origin
from harness.readers import wait_for
from harness.wire import once

pytestmark = pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is not installed")
MIB = data.MIB


@pytest.fixture(autouse=True)
def no_other_authorities(monkeypatch):
    """The library `requests` prefers these variables to the file that its caller names."""
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE", "AWS_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def single(start, authority):
    return start("tls", authority=authority)


@pytest.fixture(scope="module")
def gateway(assemble, authority):
    """The gateway of a cluster with two targets."""
    return assemble("tls-cluster", targets=2, authority=authority).gateways[0]


@pytest.fixture(params=["single", "gateway"])
def node(request):
    return request.getfixturevalue(request.param)


def test_the_sdk(node, authority):
    client = pytest.importorskip("aistore").Client(node.url, ca_cert=str(authority / "ca.pem"))
    bucket = client.bucket("sdk").create(exist_ok=True)
    for name, size in {"small": 900, "large": 20 * MIB + 3}.items():
        body = data.content(name, size)
        bucket.object(name).get_writer().put_content(body)
        assert bucket.object(name).get_reader().read_all() == body
    assert {e.name for e in bucket.list_all_objects()} == {"small", "large"}
    bucket.object("small").get_writer().put_content(iter([b"of unknown ", b"length"]))
    assert bucket.object("small").get_reader().read_all() == b"of unknown length"


def test_a_stream_of_the_sdk_is_not_emptied_when_its_owner_changes(assemble, authority, request):
    """The uploads wait for the origin to confirm their bucket, while their node becomes the only owner."""
    origin = Origin()
    request.addfinalizer(origin.stop)
    origin.make("far")
    node, other = assemble("tls-owners", hosts=2, mountpaths=1, shards=1, authority=authority, origins=[origin.url]).nodes
    client = pytest.importorskip("aistore").Client(node.url, ca_cert=str(authority / "ca.pem"))
    [leaving] = [name for name, target in client.cluster().get_info().tmap.items() if target.public_net.direct_url == other.url]
    streams = [client.bucket("far", "s3").object(str(number)) for number in range(12)]
    origin.set(far_ms=3000)
    with concurrent.futures.ThreadPoolExecutor(len(streams)) as pool:
        uploads = pool.map(lambda stream: stream.get_writer().put_content(iter([b"content"])), streams)
        wait_for(lambda: origin.counts()["delayed"])
        order = json.dumps({"action": "start-maintenance", "value": {"sid": leaving}}).encode()
        assert once(node.port, "PUT", "/v1/cluster", order).status == 200
        origin.set(far_ms=0)
        list(uploads)
    assert {stream.get_reader().read_all() for stream in streams} == {b"content"}


def test_boto3(node, authority, tmp_path):
    boto3 = pytest.importorskip("boto3")
    s3 = boto3.client("s3", endpoint_url=node.url, verify=str(authority / "ca.pem"), region_name="us-east-1",
                      aws_access_key_id="any", aws_secret_access_key="anything")
    s3.create_bucket(Bucket="boto")
    body = data.content("boto", 9 * MIB + 1)
    (tmp_path / "file").write_bytes(body)
    s3.upload_file(str(tmp_path / "file"), "boto", "parts")
    s3.download_file("boto", "parts", str(tmp_path / "back"))
    assert (tmp_path / "back").read_bytes() == body
    assert s3.get_object(Bucket="boto", Key="parts", Range="bytes=100-199")["Body"].read() == body[100:200]


def test_aws(node, authority, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_CA_BUNDLE", str(authority / "ca.pem"))
    body = data.content("aws", 9 * MIB)
    (tmp_path / "file").write_bytes(body)
    for words in (["mb", "s3://aws-cli"], ["cp", "--no-progress", str(tmp_path / "file"), "s3://aws-cli/o"],
                  ["cp", "--no-progress", "s3://aws-cli/o", str(tmp_path / "back")]):
        programs.aws(node.url, "s3", *words)
    assert (tmp_path / "back").read_bytes() == body


@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
def test_curl(node, authority, tmp_path):
    def curl(target, *words):
        command = ["curl", "-sS", "-L", "--cacert", str(authority / "ca.pem"), "-w", "%{http_code}", *words, node.url + target]
        return subprocess.run(command, capture_output=True, text=True)

    body = data.content("curl", 5 * MIB)
    (tmp_path / "file").write_bytes(body)
    make = '{"action":"create-bck"}'
    assert curl("/v1/buckets/curl?provider=ais", "-H", "Content-Type: application/json", "-d", make).stdout == "200"
    assert curl("/v1/objects/curl/o?provider=ais", "-T", str(tmp_path / "file")).stdout == "200"
    assert curl("/v1/objects/curl/o?provider=ais", "-o", str(tmp_path / "back")).stdout == "200"
    assert (tmp_path / "back").read_bytes() == body
    plain = subprocess.run(["curl", "-sS", node.url.replace("https", "http")], capture_output=True, text=True)
    assert "https://" in plain.stdout


def s_client(node, authority, *words, text=b""):
    command = ["openssl", "s_client", "-connect", f"127.0.0.1:{node.port}", "-CAfile", str(authority / "ca.pem"), *words]
    done = subprocess.run(command, input=text, capture_output=True, timeout=30)
    return done.returncode, (done.stdout + done.stderr).decode(errors="replace")


def test_openssl(single, authority):
    status, said = s_client(single, authority, "-alpn", "h2,http/1.1", "-verify_return_error", "-tls1_3")
    assert status == 0 and "Verify return code: 0" in said and "ALPN protocol: http/1.1" in said, said
    assert s_client(single, authority, "-tls1_1", "-cipher", "ALL:@SECLEVEL=0")[0] != 0
    # Five more connections with TLS 1.2, each of which resumes the first one's session.
    said = s_client(single, authority, "-reconnect", "-tls1_2")[1]
    assert len(re.findall("^Reused, TLSv1.2", said, re.MULTILINE)) == 5, said


def test_a_client_replaces_its_keys(single, authority):
    # Only to a terminal does openssl write without delay.
    terminal, end = os.openpty()
    command = ["openssl", "s_client", "-connect", f"127.0.0.1:{single.port}", "-CAfile", str(authority / "ca.pem"), "-tls1_3"]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=end, stderr=end)

    def send(text, expected):
        process.stdin.write(text)
        process.stdin.flush()
        said = b""
        while expected not in said:
            said += os.read(terminal, 4096)

    try:
        for _ in range(3):
            # K replaces the client's keys and asks the node to do the same.
            send(b"K\n", b"KEYUPDATE")
            send(b"GET /v1/health HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", b"HTTP/1.1 200")
    finally:
        process.kill()
        process.wait()
        os.close(terminal)
        os.close(end)


def test_every_node_demands_and_accepts_client_certificates(assemble, authority, monkeypatch):
    sdk, boto3, requests = (pytest.importorskip(name) for name in ("aistore", "boto3", "requests"))
    cluster = assemble("tls-clients", targets=2, authority=authority, client_auth="required")
    for variable, value in authority.environment().items():
        monkeypatch.setenv(variable, value)
    bucket = sdk.Client(cluster.url).bucket("certified").create()
    pair = (str(authority / "client.pem"), str(authority / "client.key"))
    own = pytest.importorskip("botocore.config").Config(client_cert=pair)
    for i, node in enumerate(cluster.nodes):
        with pytest.raises(requests.exceptions.ConnectionError):
            requests.get(node.url + "/v1/health", timeout=60)
        body = data.content(f"o{i}", 100_000)
        bucket.object(f"o{i}").get_writer().put_content(body)
        s3 = boto3.client("s3", endpoint_url=node.url, config=own, region_name="us-east-1", aws_access_key_id="any",
                          aws_secret_access_key="anything")
        assert s3.get_object(Bucket="certified", Key=f"o{i}")["Body"].read() == body
        command = [binary(), "get", f"ais://certified/o{i}", "-", "--endpoint", cluster.url]
        assert subprocess.run(command, check=True, capture_output=True).stdout == body


def test_operators_see_and_replace_certificates(assemble, tmp_path):
    authority = Authority(tmp_path)
    cluster = assemble("tls-replaced", targets=1, authority=authority)
    port = cluster.gateways[0].port
    [target] = json.loads(once(port, "GET", "/v1/daemon?what=smap").body)["tmap"]

    def shown():
        return json.loads(once(port, "GET", "/v1/reverse/daemon?what=tls_certificate", headers=[("Ais-Node-Id", target)]).body)

    def metric(name):
        text = once(cluster.targets[0].port, "GET", "/metrics").body.decode()
        return int(re.search(rf"^{name}\S* (\d+)$", text, re.MULTILINE)[1])

    def page_tells(*words):
        """Waits until the live page has as many problems with certificates as words, and each word is in one."""
        wait_for(lambda: len(found := problems()) == len(words) and all(word in " ".join(found) for word in words))

    def problems():
        live = json.loads(once(port, "GET", "/metrics/live", headers=[("Accept", "application/json")]).body)
        return [one["problem"] for one in live["problems"] if "certificate" in one["problem"]]

    def of_file(flag):
        command = ["openssl", "x509", "-in", authority / "node.pem", "-noout", flag]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip().split("=")[1]

    assert set(shown()) == {"issued-by (CN)", "serial-number", "valid"} and shown()["issued-by (CN)"] == "ca"
    assert (problems(), metric("weir_certificate_refused")) == ([], 0)
    authority.sign("node", days=2)
    assert once(port, "PUT", "/v1/cluster/load-x509").status == 200
    serial = int(of_file("-serial"), 16)
    assert int(shown()["serial-number"], 16) == serial and "warning" in shown()
    assert metric("weir_certificate_end_timestamp_seconds") == ssl.cert_time_to_seconds(of_file("-enddate"))
    assert metric("ais_target_state_flags") >> 16 & 7 == 1
    page_tells("two weeks", target)
    shutil.copy(authority / "client.key", authority / "node.key")
    refused = once(port, "PUT", f"/v1/cluster/load-x509/{target}")
    assert refused.status == 400 and b"it is not the key of" in refused.body, refused
    assert int(shown()["serial-number"], 16) == serial and "it is not the key of" in shown()["error"]
    assert metric("weir_certificate_refused") == 1
    page_tells("two weeks", "refuses the files")
    authority.sign("node")
    assert once(port, "PUT", "/v1/cluster/load-x509").status == 200
    assert metric("weir_certificate_refused") == 0
    page_tells()


class Issuer(http.server.ThreadingHTTPServer):
    """An issuer of tokens with OpenID Connect Discovery, as AIS's AuthN server is one."""

    def __init__(self, authority):
        super().__init__(("127.0.0.1", 0), None)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(authority / "node.pem", authority / "node.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url = f"https://127.0.0.1:{self.server_port}"
        self.base, self.key = authority.base, None
        self.new_key("first")
        self.RequestHandlerClass = self.handler()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def openssl(self, *words, text=b""):
        return subprocess.run(["openssl", *words], cwd=self.base, input=text, check=True, capture_output=True).stdout

    def new_key(self, name):
        self.openssl("genrsa", "-out", f"{name}.rsa", "2048")
        self.key = name

    def handler(issuer):
        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                modulus = issuer.openssl("rsa", "-in", f"{issuer.key}.rsa", "-noout", "-modulus").split(b"=")[1].strip()
                key = {"kty": "RSA", "kid": issuer.key, "alg": "RS256", "n": encoded(bytes.fromhex(modulus.decode())), "e": "AQAB"}
                body = json.dumps({"/.well-known/openid-configuration": {"issuer": issuer.url, "jwks_uri": issuer.url + "/keys"},
                                   "/keys": {"keys": [key]}}[self.path]).encode()
                self.send_response(200)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        return Handler

    def token(self, **more):
        claims = {"iss": self.url, "sub": "ann", "aud": "weir", "exp": int(time.time()) + 600, "admin": True, **more}
        parts = [{"alg": "RS256", "typ": "JWT", "kid": self.key}, claims]
        text = ".".join(encoded(json.dumps(part).encode()) for part in parts)
        return text + "." + encoded(self.openssl("dgst", "-sha256", "-sign", f"{self.key}.rsa", text=text.encode()))


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def test_tokens_of_an_issuer(start, authority):
    issuer = Issuer(authority)
    auth = {"tokens": True, "issuers": [issuer.url], "issuer_ca": authority / "ca.pem", "audiences": ["weir"], "open": ["health"]}
    node = start("issuer", authority=authority, auth=auth)

    def status(token):
        return once(node.port, "GET", "/v1/buckets", headers=[("Authorization", f"Bearer {token}")]).status

    try:
        first = issuer.token()
        assert status(first) == 200
        assert status(issuer.token(iss=issuer.url + "/")) == 401
        assert status(issuer.token(aud="another application")) == 401
        assert status(issuer.token(exp=int(time.time()) - 1)) == 401
        assert once(node.port, "GET", "/v1/buckets").status == 401
        sdk = pytest.importorskip("aistore")
        bucket = sdk.Client(node.url, ca_cert=str(authority / "ca.pem"), token=first).bucket("b").create()
        bucket.object("o").get_writer().put_content(b"content")
        assert bucket.object("o").get_reader().read_all() == b"content"
        # A new key takes the place of the old one. The node asks for it when a token names it.
        issuer.new_key("second")
        deadline = time.monotonic() + 60
        while status(issuer.token()) != 200:
            assert time.monotonic() < deadline, node.log()
            time.sleep(0.5)
        assert status(first) == 401
    finally:
        node.stop()
        issuer.shutdown()


def test_the_usual_self_signed_certificate(start, tmp_path):
    for name in ("own", "other"):
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=weir", "-addext",
                        "subjectAltName=IP:127.0.0.1", "-keyout", f"{name}.key", "-out", f"{name}.pem"],
                       cwd=tmp_path, check=True, capture_output=True)
    authority = Authority(tmp_path)
    authority.context = lambda: ssl.create_default_context(cafile=tmp_path / "own.pem")
    origin = start("self-signed", authority=authority, tls={"certificate": tmp_path / "own.pem", "key": tmp_path / "own.key"})
    keys = {"AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any"}
    tier = start("trusting", origins=[origin.url], environment={**keys, "AWS_CA_BUNDLE": str(tmp_path / "own.pem")})

    def weir(url, trusted, *words):
        variables = {"WEIR_ENDPOINT": url, "AIS_CLIENT_CA": str(tmp_path / trusted)}
        done = subprocess.run([binary(), *words], env=variables, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    assert weir(origin.url, "own.pem", "create", "ais://trusted") == "created ais://trusted\n"
    assert weir(tier.url, "own.pem", "ls") == "s3://trusted\n"
    assert "name the node's certificate" in weir(origin.url, "other.pem", "ls")
    assert "subjectAltName" in weir(origin.url.replace("127.0.0.1", "localhost"), "own.pem", "ls")
