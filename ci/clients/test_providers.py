"""Programs log in with the token of an identity provider, on two hosts with HTTPS."""

import os
import pathlib
import subprocess
import sys
import time

import pytest
import tomllib
from harness import guide
from harness.authority import Authority
from harness.losses import until
from harness.mount import Mount, needs_fuse
from harness.node import ROOT, Node, binary, search_path
from harness.programs import aws_environment, program

pytest.importorskip("boto3")
from harness.provider import Provider  # noqa: E402
from harness.team import ROLE, Team, audited, refusal  # noqa: E402

NAMES = [f"train/{number}" for number in range(6)]
ANN = {"email": "ann@example.org"}


@pytest.fixture(scope="module")
def authority(scratch):
    authority = Authority(scratch("authority"))
    with pytest.MonkeyPatch.context() as patch:
        for variable, value in authority.environment().items():
            patch.setenv(variable, value)
        yield authority


@pytest.fixture(scope="module")
def issuers(authority):
    """A provider, and an issuer whose tokens may name rights."""
    both = Provider(authority), Provider(authority)
    yield both
    for issuer in both:
        issuer.stop()


@pytest.fixture(scope="module")
def provider(issuers):
    return issuers[0]


@pytest.fixture(scope="module")
def team(assemble, authority, issuers):
    """The configuration is the guide's without `person`. Each host has its own `token.key`, which sessions must not depend on."""
    [printed] = tomllib.loads(guide.sections("identity")["OpenID Connect (OIDC)"][0].text)["auth"]["providers"]
    del printed["person"]
    auth = {"providers": [printed | {"issuer": issuers[0].url, "ca": authority / "ca.pem"}], "open": ["health"],
            "issuers": [issuers[1].url], "issuer_ca": authority / "ca.pem", "audiences": ["weir"]}
    cluster = assemble("providers", hosts=2, shards=1, authority=authority, auth=auth, audit={"log": "all"}, token_key="a key at the start")
    second = cluster.nodes[1]
    second.stop()
    (second.state / "token.key").unlink()
    second.start()
    team = Team(cluster.nodes)
    team.add("ann", "--read", "ais://data")
    team.add("vision", "--read", "ais://data", "--write", "ais://data")
    team.must("PUT", "/s3/data", b"")
    for name in NAMES:
        until("the second host is back", lambda name=name: team.ask("root", "PUT", f"/s3/data/{name}", b"content").status == 200)
    # A start waits only three seconds for the keys.
    team.tokens |= {"provider": issuers[0].token(**ANN), "issuer": issuers[1].token(sub="ann")}
    until("both hosts have the keys", lambda: {team.ask(caller, "HEAD", "/s3/data", node=node).status
                                               for caller in ("provider", "issuer") for node in (0, 1)} == {200})
    return team


def exchange(team, token, **more):
    return team.sts("root").assume_role_with_web_identity(RoleArn=ROLE, RoleSessionName="notebook", WebIdentityToken=token, **more)


def as_bearer(team, token):
    team.tokens["bearer"] = token
    return {team.ask("bearer", "GET", f"{start}/data/{name}").status for name in NAMES for start in ("/s3", "/v1/objects")}


def variables(team, path, token):
    """An environment without a key."""
    path.write_text(token + "\n")
    return aws_environment("", "") | {"AWS_ENDPOINT_URL": team.url, "AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": str(path),
                                      "PATH": search_path(), "HOME": str(path.parent)}


def test_the_example_of_the_guide(team, provider, tmp_path):
    [example] = guide.examples_of("test_providers")
    environment = variables(team, tmp_path / "token", provider.token(**ANN))
    script = example.text.replace("https://weir.example.org:8080", team.url)
    done = subprocess.run(["bash", "-euc", script], cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode == 0 and " 7 5\n" in done.stdout and "train/5" in done.stdout, done


def test_boto3_needs_only_its_variables(team, provider, tmp_path):
    environment = variables(team, tmp_path / "token", provider.token(sub="boto3", groups=["speech", "vision"], **ANN))
    script = "import boto3; boto3.client('s3').put_object(Bucket='data', Key='written', Body=b'x')"
    subprocess.run([sys.executable, "-c", script], env=environment, check=True)
    [line] = until("the line", lambda: audited(team.nodes, action="PutObject", path="/data/written"))
    assert (line["user"], line["identity"], line["session"][:9]) == ("vision", f"boto3 at {provider.url}", "botocore-")


@pytest.mark.big
def test_the_go_sdk_gets_and_renews_sessions(team, provider, tmp_path):
    go = next(filter(os.path.exists, [ROOT / "target/go/bin/go"]), None) or program("go")
    subprocess.run([go, "build", "-o", tmp_path / "reader", "."], cwd=pathlib.Path(__file__).parent / "go_sdk", check=True)
    environment = variables(team, tmp_path / "token", provider.token(sub="go-1", **ANN))
    # Go sends every request that is not for loopback to this closed port. Without the first variable, its STS is that of AWS.
    environment |= {"AWS_ENDPOINT_URL_STS": team.url, "HTTPS_PROXY": "http://127.0.0.1:1", "NO_PROXY": "", "no_proxy": ""}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([tmp_path / "reader", "data", NAMES[0]], env=environment, **pipes) as reader:
        assert reader.stdout.readline() == "content\n"
        (tmp_path / "token").write_text(provider.token(sub="go-2", **ANN))
        assert reader.communicate("\n")[0] == "content\n"
    until("the read of the second session", lambda: audited(team.nodes, action="GetObject", identity=f"go-2 at {provider.url}"))


def test_a_session_works_at_every_host_until_its_user_is_removed(team, provider):
    team.add("eve", "--read", "ais://data")
    team.keep("of-eve", exchange(team, provider.token(email="eve@example.org")))

    def results():
        return {refusal(team.s3("of-eve", node).get_object, Bucket="data", Key=name) for node in (0, 1) for name in NAMES}

    assert results() == {None}
    team.weir("user", "rm", "eve")
    team.add("eve", "--read", "ais://data")
    assert results() == {"InvalidToken"}


def test_a_policy_limits_the_session_of_a_token(team, provider):
    policy = '{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::data/train/0"}}'
    team.keep("limited", exchange(team, provider.token(**ANN), Policy=policy))
    s3 = team.s3("limited")
    assert [refusal(s3.get_object, Bucket="data", Key=name) for name in NAMES[:2]] == [None, "AccessDenied"]
    assert refusal(s3.put_object, Bucket="data", Key=NAMES[0]) == "AccessDenied"


@pytest.mark.parametrize("claims, code", [
    ({"sub": "root"}, "AccessDenied"),
    ({"admin": True, "clusters": [{"id": "", "perm": "18446744073709551615"}]}, "AccessDenied"),
    ({"email": "nobody@example.org"}, "AccessDenied"),
    ({"email": "ann@example.org", "email_verified": False}, "AccessDenied"),
    ({**ANN, "aud": "another application"}, "InvalidIdentityToken"),
    ({**ANN, "xms_edov": False}, "AccessDenied"),
    ({"email": "vision@example.org"}, "AccessDenied"),
    ({**ANN, "events": {"http://schemas.openid.net/event/backchannel-logout": {}}}, "InvalidIdentityToken"),
    ({**ANN, "aud": None}, "InvalidIdentityToken"),
    ({**ANN, "iss": "https://127.0.0.1:1"}, "InvalidIdentityToken"),
    ({**ANN, "exp": 1}, "ExpiredTokenException"),
    ({**ANN, "nbf": 2**33}, "InvalidIdentityToken"),
], ids=str)
def test_a_token_gets_no_right_without_a_mapping(team, provider, claims, code):
    token = provider.token(**claims)
    asked = {"RoleArn": "arn:aws:iam:::role/root", "RoleSessionName": "root", "WebIdentityToken": token}
    assert refusal(team.sts("root").assume_role_with_web_identity, **asked) == code
    assert as_bearer(team, token) <= {400, 401, 403}


def test_the_refusal_of_a_token_names_its_cause(team, issuers):
    provider, other = issuers
    for token, words in [(provider.token(groups=["group"] * 2000), "may have 20000"), (provider.token(iss=provider.url + "/"), "exactly"),
                         (provider.token(nbf=2**33, **ANN), "clocks"), (provider.token(key=other.key), "no key"), ("opaque", "JSON"),
                         (provider.token(aud="other"), 'audience "other"'), (provider.token(sub="stranger"), "maps stranger at")]:
        with pytest.raises(Exception, match=words):
            exchange(team, token)

    # The log leaves out refusals of unknown callers beyond 20 in a second, and the tests before this one have many.
    def is_logged():
        with pytest.raises(Exception, match="AccessDenied"):
            exchange(team, provider.token(sub="stranger"))
        return any("stranger at" in line.get("detail", "") for line in audited(team.nodes, status=403))

    until("the line", is_logged)


def test_claims_of_a_provider_add_no_right(team, provider):
    for claims in ({"admin": True}, {"admin": "yes", "buckets": ["a"], "clusters": 7}):
        assert as_bearer(team, provider.token(**ANN, **claims)) == {200}
        assert team.ask("bearer", "PUT", "/s3/data/refused", b"").status == 403


def test_an_issuer_keeps_its_rules_and_signs_for_no_provider(team, issuers):
    provider, issuer = issuers
    assert as_bearer(team, issuer.token(sub="ann")) == {200}
    assert as_bearer(team, provider.token(key=issuer.key, **ANN)) <= {400, 401}
    with pytest.raises(Exception, match="auth.providers"):
        exchange(team, issuer.token(sub="ann"))


def test_a_revoked_token_ends_its_sessions(team, provider):
    token = provider.token(sub="revoked", **ANN)
    team.keep("of-revoked", exchange(team, token))
    team.weir("token", "revoke", token)
    assert refusal(team.s3("of-revoked").get_object, Bucket="data", Key=NAMES[0]) == "InvalidToken"


def test_weir_keeps_a_token_for_another_service_to_itself(team, provider, tmp_path):
    environment = variables(team, tmp_path / "token", provider.token(**ANN)) | {"AWS_ENDPOINT_URL": "", "WEIR_ENDPOINT": team.url}
    for sts, status in [("", 1), ("https://127.0.0.1:1", 1), (team.url, 0)]:
        done = subprocess.run([binary(), "ls", "ais://data"], env=environment | {"AWS_ENDPOINT_URL_STS": sts}, capture_output=True)
        assert done.returncode == status, done


@needs_fuse
def test_a_mount_follows_the_file_of_its_token(team, provider, tmp_path):
    first = provider.token(sub="mount-1", exp=int(time.time()) + 3000, **ANN)
    with Mount("ais://data", tmp_path / "data", "--no-passthrough", environment=variables(team, tmp_path / "token", first)) as mount:
        assert (mount / NAMES[0]).read_bytes() == b"content"
        (tmp_path / "token").write_text(provider.token(sub="mount-2", **ANN))
        team.weir("token", "revoke", first)
        assert [(mount / name).read_bytes() for name in NAMES[1:]] == [b"content"] * 5


@pytest.mark.parametrize("change, words", [
    ({"issuer": "http://127.0.0.1:1"}, "https://"),
    ({"audiences": []}, "audiences"),
    ({"jwks_uri": "http://127.0.0.1:1"}, "jwks_uri"),
    ({"users": [{"is": "a", "and": {"b": ["c"]}, "user": "ann"}]}, "single values"),
    ({"users": []}, "users"),
    ({"users": [{"is": "ann", "user": "*"}]}, "needs a *"),
    ({"users": [{"is": "*@*", "user": "ann"}]}, "one *"),
    ({"issuer": "https://127.0.0.1:2"}, "each issuer once"),
], ids=lambda value: str(value)[:40])
def test_a_provider_that_cannot_work_is_refused(tmp_path, change, words):
    entry = {"issuer": "https://127.0.0.1:1", "audiences": ["weir"], "users": [{"is": "a", "user": "ann"}]} | change
    node = Node(tmp_path, auth={"providers": [entry], "issuers": ["https://127.0.0.1:2"], "audiences": ["weir"]})
    done = subprocess.run([*node.command(), "--check"], capture_output=True, text=True)
    assert done.returncode == 1 and words in done.stderr, done
