"""The proxy of `weir run` before MinIO with HTTPS: each call keeps its identity and its effect, and only certain reads are cached."""

import contextlib
import itertools
import json
import re
import select
import socket
import socketserver
import ssl
import subprocess
import sys
import threading

import pytest
from botocore import UNSIGNED
from botocore.exceptions import ClientError
from harness import data, runs
from harness.authority import Authority
from harness.data import MIB
from harness.gate import Gate, Passage
from harness.losses import until
from harness.minio import direct, minio
from harness.node import ORIGIN_KEYS
from harness.ports import free_port

BUCKETS = (f"proxy-{number}" for number in itertools.count())
OWN = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"]


class Noting(Passage):
    def note(self):
        key = re.search("Credential=([^/]+)", self.headers.get("authorization", ""))
        self.server.seen.append((self.command, key and key[1]))
        self.serve()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = note


class Secure(Gate):
    def __init__(self, url, authority):
        self.context, self.seen = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
        self.context.load_cert_chain(authority / "node.pem", authority / "node.key")
        super().__init__(url)
        self.RequestHandlerClass, self.url = Noting, self.url.replace("http", "https")

    def finish_request(self, request, address):
        with self.context.wrap_socket(request, server_side=True) as secure:
            super().finish_request(secure, address)


@pytest.fixture(scope="module")
def world(scratch):
    authority = Authority(scratch("authority"))
    authority.sign("node", host="IP:127.0.0.1,DNS:store.test")
    with minio(scratch) as url, Secure(url, authority) as gate:
        yield url, gate, str(authority / "ca.pem")


class Site:
    """A new bucket with the object `a`."""

    def __init__(self, world, home):
        self.plain_url, self.gate, self.ca = world
        self.origin, self.bucket, self.home = direct(self.plain_url), next(BUCKETS), home
        self.env = runs.variables(self.gate.url, home, AWS_CA_BUNDLE=self.ca, AWS_DEFAULT_REGION="us-east-1")
        self.origin.create_bucket(Bucket=self.bucket)
        self.origin.put_object(**self.at("a"), Body=b"old")

    def at(self, key):
        return {"Bucket": self.bucket, "Key": key}

    def read(self, client, key="a"):
        """The content or the error's code, and whether the cache has answered."""
        try:
            answer = client.get_object(**self.at(key))
            return answer["Body"].read(), "cache-status" in answer["ResponseMetadata"]["HTTPHeaders"]
        except ClientError as error:
            return error.response["Error"]["Code"], "cache-status" in error.response["ResponseMetadata"]["HTTPHeaders"]

    def cache(self, client, key="a"):
        def is_cached():
            headers = client.get_object(**self.at(key))["ResponseMetadata"]["HTTPHeaders"]
            return headers["cache-status"] != "weir; fwd=miss"

        until(f"{key} is cached", is_cached)

    def seen(self):
        """The methods and the keys of the origin's requests since the last call."""
        return [self.gate.seen.pop(0) for _ in range(len(self.gate.seen))]

    def configure(self, text):
        (self.home / ".aws").mkdir(exist_ok=True)
        (self.home / ".aws/config").write_text(text)
        return {name: value for name, value in self.env.items() if name not in ORIGIN_KEYS}

    def python(self, env, code):
        start = f"import boto3, json; get = lambda s3: s3.get_object(**{self.at('a')})['ResponseMetadata']['HTTPHeaders']\n"
        return runs.run(env, sys.executable, "-c", start + code)


@pytest.fixture
def site(world, tmp_path, monkeypatch):
    # The gate reads no chunked body.
    monkeypatch.setenv("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required")
    return Site(world, tmp_path)


def profile(name):
    return f"[{name}]\n" + "".join(f"{setting.lower()} = {value}\n" for setting, value in ORIGIN_KEYS.items())


def test_the_cache_serves_no_other_key_and_no_wrong_secret(site):
    with runs.job(site.env, ["--immutable", f"s3://{site.bucket}"]) as job:
        site.cache(job.s3())
        site.seen()
        assert (site.read(job.s3()), site.seen()) == ((b"old", True), [])
        assert site.read(job.s3(key=[OWN, "wrong"])) == ("SignatureDoesNotMatch", False)
        for _ in range(2):
            assert site.read(job.s3(key=["other", "secret"])) == ("InvalidAccessKeyId", False)
        assert site.seen() == [("GET", OWN), ("GET", "other"), ("GET", "other")]
    [message] = runs.messages(job.errors)
    assert "the access key other bypass the cache" in message


def test_an_unsigned_read_stays_unsigned_and_is_cached(site):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{site.bucket}/open*"}
    site.origin.put_bucket_policy(Bucket=site.bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    site.origin.put_object(**site.at("open"), Body=b"public")
    site.origin.put_object(**site.at("open-large"), Body=(large := data.content("large", 20 * MIB)))
    site.seen()
    with runs.job(site.env) as job:
        anonymous = job.s3(signature_version=UNSIGNED)
        site.cache(anonymous, "open")
        assert anonymous.get_object(**site.at("open-large"), Range="bytes=5-9")["Body"].read() == large[5:10]
        assert site.read(anonymous, "open-large") == (large, True)
        assert {key for _, key in site.seen()} == {None}
        site.cache(job.s3())
        assert site.read(anonymous) == ("AccessDenied", False)
    assert runs.messages(job.errors) == []


def test_an_immutable_object_is_not_served_to_an_identity_that_the_origin_refuses(site):
    flags = ["--immutable", f"s3://{site.bucket}"]
    with runs.job(site.env, flags) as job:
        site.cache(job.s3())
        assert site.read(job.s3(signature_version=UNSIGNED)) == ("AccessDenied", False)
    with runs.job(site.env | {"AWS_SECRET_ACCESS_KEY": "wrong"}, flags) as job:
        assert [site.read(job.s3()) for _ in range(2)] == [("SignatureDoesNotMatch", False)] * 2
    # After a change of identity the cache revalidates the object. The next run lets the origin judge its client's first read.
    for method in "HEAD", "GET":
        with runs.job(site.env, flags) as job:
            site.seen()
            assert ([site.read(job.s3()) for _ in range(3)], site.seen()) == ([(b"old", True)] * 3, [(method, OWN)])


def test_the_keys_of_the_runs_role_are_cached_but_not_those_of_a_narrower_session(site):
    role = "arn:minio:iam:::role/own"
    env = site.configure(f"[default]\nrole_arn = {role}\nsource_profile = user\n{profile('profile user')}")
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::*"}]}
    done = site.python(env, f"""
key = boto3.Session(profile_name='user').client('sts').assume_role(RoleArn='{role}', RoleSessionName='own', Policy='{json.dumps(policy)}')
narrow = boto3.Session(*map(key['Credentials'].get, ['AccessKeyId', 'SecretAccessKey', 'SessionToken']))
print(*['cache-status' in get(session.client('s3')) for session in (boto3.Session(), boto3.Session(), narrow)])""")
    assert (done.stdout, len(runs.messages(done.stderr))) == ("True True False\n", 1)


def test_a_replaced_key_ends_the_caching_of_both(site):
    env = site.configure(profile("default")) | {"AWS_ENDPOINT_URL": site.gate.url}
    with runs.job(env) as job:
        old = job.s3(key=list(ORIGIN_KEYS.values()))
        assert site.read(old) == (b"old", True)
        site.configure(profile("default").replace(f"= {OWN}\n", "= other\n"))
        assert site.read(job.s3(key=["other", ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]])) == ("InvalidAccessKeyId", False)
        assert site.read(old) == (b"old", False)


def test_the_ca_bundle_of_a_profile_is_extended(site):
    env = site.configure(f"{profile('default')}ca_bundle = {site.ca}\n")
    del env["AWS_CA_BUNDLE"]
    done = site.python(env, "print('cache-status' in get(boto3.client('s3')))")
    assert (done.stdout, runs.messages(done.stderr)) == ("True\n", [])


def test_a_presigned_url_names_the_origin_and_outlasts_the_run(site):
    with runs.job(site.env) as job:
        url = job.s3(signature_version="s3v4").generate_presigned_url("get_object", site.at("a"))
        assert subprocess.run(["curl", "-sS", url], env=job.variables | {"CURL_CA_BUNDLE": job.variables["AWS_CA_BUNDLE"]},
                              capture_output=True).stdout == b"old"
    assert subprocess.run(["curl", "-sS", "--cacert", site.ca, url], env=site.env, capture_output=True).stdout == b"old"


def test_a_client_with_its_own_ca_bundle_retries_past_the_cache(site):
    with runs.job(site.env) as job:
        assert site.read(job.s3(verify=site.ca)) == (b"old", False)
        assert site.read(job.s3(verify=site.ca, retries={"total_max_attempts": 1})) == (b"old", False)
    [message] = runs.messages(job.errors)
    assert "does not trust" in message


@pytest.mark.filterwarnings("ignore:Unverified")
def test_an_origin_that_only_the_program_trusts_is_reached_directly(site):
    del site.env["AWS_CA_BUNDLE"]
    with runs.job(site.env) as job:
        for verify in False, site.ca:
            assert site.read(job.s3(verify=verify, retries={"total_max_attempts": 1})) == (b"old", False)
    [message] = runs.messages(job.errors)
    assert "set AWS_CA_BUNDLE" in message


def test_names_headers_and_errors_are_the_origins(site):
    site.bucket = "metrics"
    site.origin.create_bucket(Bucket=site.bucket)
    with runs.job(site.env) as job:
        client = job.s3()
        for key in "v1/health", "a b+c%2F?#é", "a=b&c;d", "dir/":
            client.put_object(**site.at(key), Body=b"", Metadata={"Mixed": "x"}, ContentType="a/b")
            assert site.read(client, key) == (b"", True)
            through, there = (one.head_object(**site.at(key)) for one in (client, site.origin))
            assert [through[name] for name in ("ETag", "ContentType")] == [there[name] for name in ("ETag", "ContentType")]
        assert site.read(client, "absent")[0] == "NoSuchKey"
        assert client.get_object_tagging(**site.at("dir/"))["TagSet"] == []
        site.bucket = "absent"
        assert site.read(client) == ("NoSuchBucket", False)


def test_a_refusal_arrives_before_a_large_body_is_sent(site):
    with runs.job(site.env | {"AWS_ENDPOINT_URL": site.plain_url}) as job:
        refused, client = job.s3(key=["other", "secret"], retries={"total_max_attempts": 1}), job.s3()
        for _ in range(3):
            with pytest.raises(ClientError, match="InvalidAccessKeyId"):
                refused.put_object(**site.at("large"), Body=bytes(32 * MIB))
        client.put_object(**site.at("large"), Body=bytes(32 * MIB))
        assert site.read(client, "large") == (bytes(32 * MIB), True)


@pytest.mark.parametrize("rule", ["--max-age", "--immutable"])
def test_the_programs_own_writes_appear_under_every_rule(site, rule):
    key = "dir/a b+é"

    def upload(client):
        begun = {**site.at(key), "UploadId": client.create_multipart_upload(**site.at(key))["UploadId"]}
        part = {"PartNumber": 1, "ETag": client.upload_part(**begun, PartNumber=1, Body=b"new")["ETag"]}
        client.complete_multipart_upload(**begun, MultipartUpload={"Parts": [part]})

    def post(client):
        form = client.generate_presigned_post(**site.at(key))
        fields = [word for name, value in form["fields"].items() for word in ("--form-string", f"{name}={value}")]
        subprocess.run(["curl", "-fsS", *fields, "-F", "file=new;filename=f", form["url"]], env=job.variables, check=True)

    site.origin.put_object(**site.at("source"), Body=b"new")
    # MinIO must know the scheme of its own URL.
    site.env["AWS_ENDPOINT_URL"] = site.plain_url
    with runs.job(site.env, [rule, "1h" if rule == "--max-age" else f"s3://{site.bucket}/dir"]) as job:
        client = job.s3()
        for change, expected in [
            (lambda: client.put_object(**site.at(key), Body=b"new"), b"new"),
            (lambda: client.copy_object(**site.at(key), CopySource=site.at("source")), b"new"),
            (lambda: upload(client), b"new"),
            (lambda: post(job.s3(signature_version="s3v4")), b"new"),
            (lambda: client.delete_object(**site.at(key)), "NoSuchKey"),
            (lambda: client.delete_objects(Bucket=site.bucket, Delete={"Objects": [{"Key": key}]}), "NoSuchKey"),
        ]:
            client.put_object(**site.at(key), Body=b"old")
            site.cache(client, key)
            assert site.read(client, key)[0] == b"old"
            change()
            assert site.read(client, key)[0] == expected


def test_a_directory_that_the_program_writes_is_not_advised_as_immutable(site):
    with runs.job(site.env) as job:
        site.cache(job.s3())
        job.s3().put_object(**site.at("a"), Body=b"new")
    assert runs.waits(job.errors) == {f"s3://{site.bucket}/": (1, None)}


class Tunnel(socketserver.StreamRequestHandler):
    """The user's own proxy. It takes every name for loopback."""

    def handle(self):
        head = b"".join(itertools.takewhile(bytes.strip, self.rfile)).decode()
        self.server.heads.append(head)
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", int(head.split()[1].split(":")[1]))) as server:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {server: self.request, self.request: server}
            while piece := (ready := select.select(other, [], [])[0][0]).recv(65536):
                other[ready].sendall(piece)


def test_the_users_own_proxy_stays_on_the_way(site):
    url = site.gate.url.replace("127.0.0.1", "store.test")
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as proxy:
        proxy.heads, proxy.daemon_threads = [], True
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        own = {"https_proxy": f"http://user:word@127.0.0.1:{proxy.server_address[1]}", "NO_PROXY": ".corp"}
        with runs.job(site.env | own | {"AWS_ENDPOINT_URL": url}) as job:
            assert job.variables["no_proxy"] == ".corp,localhost,127.0.0.1"
            assert site.read(job.s3()) == (b"old", True)
            job.s3().put_object(**site.at("b"), Body=b"")
            other = ["curl", "-ksS", "-w", "%{http_connect} %{http_code}", url.replace("store", "other") + "/minio/health/live"]
            assert subprocess.run(other, env=job.variables, capture_output=True).stdout == b"200 200"
        proxy.shutdown()
    assert {head.split()[1].split(":")[0] for head in proxy.heads} == {"store.test", "other.test"}
    assert all("Basic dXNlcjp3b3Jk" in head for head in proxy.heads)


def test_an_origin_in_no_proxy_is_cached_and_a_closed_port_is_reported(site):
    done = site.python(site.env | {"no_proxy": "127.0.0.0/8,.corp"}, "print('cache-status' in get(boto3.client('s3')))")
    assert done.stdout == "True\n"
    assert "502" in runs.run(site.env, "curl", "-sS", f"https://127.0.0.1:{free_port()}", status=56).stderr


@pytest.mark.parametrize("name", ["HTTPS_PROXY", "ALL_PROXY"])
def test_a_proxy_that_the_cache_cannot_follow_is_left_alone(site, name):
    with runs.job(site.env | {name: "socks5://127.0.0.1:1"}) as job:
        assert job.variables.get("HTTPS_PROXY") in (None, "socks5://127.0.0.1:1") and job.variables["AWS_CA_BUNDLE"] == site.ca
    [message] = runs.messages(job.errors)
    assert name in message and "uses the origin directly" in message


class Switching(socketserver.StreamRequestHandler):
    def handle(self):
        b"".join(itertools.takewhile(bytes.strip, self.rfile))
        self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
        self.wfile.write(self.rfile.readline())


def test_another_server_without_tls_can_switch_protocols_or_be_down(site):
    with runs.job(site.env | {"AWS_ENDPOINT_URL": site.plain_url}) as job, socketserver.TCPServer(("127.0.0.1", 0), Switching) as server:
        threading.Thread(target=server.handle_request).start()
        for port, expected in (server.server_address[1], [b"HTTP/1.1 101", b"echo\n"]), (free_port(), [b"", b""]):
            proxy = socket.create_connection(("127.0.0.1", job.variables["http_proxy"].rpartition(":")[2]))
            with proxy, proxy.makefile("rb") as answer:
                proxy.sendall(f"GET http://127.0.0.1:{port}/ HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n".encode())
                status = b"".join(itertools.takewhile(bytes.strip, answer))[:12]
                proxy.sendall(b"echo\n" if status else b"")
                assert [status, answer.readline()] == expected
