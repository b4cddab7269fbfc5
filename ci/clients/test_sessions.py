"""Sessions from STS on two hosts. test_policies.py crosses their policies with every route."""

import datetime
import io
import json
import re
import subprocess
import sys
import urllib.parse

import pytest
from harness import data, guide
from harness.losses import until
from harness.origin import Origin
from harness.programs import aws_environment, program
from harness.wire import once

pytest.importorskip("boto3")
import requests  # noqa: E402
from botocore.auth import S3SigV4QueryAuth, SigV4Auth  # noqa: E402
from botocore.awsrequest import AWSRequest  # noqa: E402
from botocore.credentials import Credentials  # noqa: E402
from harness.team import ROLE, TOKEN_KEY, Team, audited, refusal  # noqa: E402

# Either host owns some of these.
NAMES = [f"train/{number}" for number in range(6)]


def allow(actions, *resources, effect="Allow", **more):
    return {"Effect": effect, "Action": actions, "Resource": [f"arn:aws:s3:::{each}" for each in resources], **more}


@pytest.fixture(scope="module")
def team(assemble):
    origin = Origin()
    origin.make("far", "x", 10)
    team = Team(assemble("sessions", hosts=2, shards=1, tokens=True, token_key=TOKEN_KEY, origins=[origin.url], audit={"log": "all"}).nodes)
    team.add("ann", "--read", "ais://data", "--write", "ais://data")
    team.create("data", "other")
    for target in ("other/x", "data/train/labels.txt", *(f"data/{name}" for name in NAMES)):
        team.must("PUT", f"/s3/{target}", b"content")
    yield team
    origin.stop()


def reads(team, caller):
    """The results of reads of all names, at both hosts and in both APIs."""
    targets = [target for name in NAMES for target in (f"/s3/data/{name}", f"/v1/objects/data/{name}")]
    return {team.ask(caller, "GET", target, node=node).status == 200 for node in (0, 1) for target in targets}


def sts(team, caller, **parameters):
    """The status and the code of a call with a bearer token, or with no credential."""
    answer = team.ask(caller, "POST", "/", urllib.parse.urlencode(parameters).encode())
    return answer.status, "".join(re.findall("<Code>(.*?)<", answer.body.decode()))


def by_token(team, name, token):
    answer = once(team.nodes[0].port, "POST", "/?Action=AssumeRole", b"", [("Authorization", f"Bearer {token}")])
    team.keep(name, {"Credentials": dict(re.findall(r"<(\w+)>([^<]+)</", answer.body.decode()))})


def test_the_example_of_the_guide(team):
    [example] = guide.examples_of("test_sessions")
    variables = aws_environment(*team.keys["ann"]) | {"AWS_ENDPOINT_URL": team.url}
    assert subprocess.run([sys.executable, "-c", example.text], env=variables, capture_output=True, check=True).stdout == b"b'content'\n"


def test_a_session_works_as_a_key_does(team):
    began = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
    answer = team.assume("job", "ann", DurationSeconds=900)
    assert began <= answer["Credentials"]["Expiration"] - datetime.timedelta(seconds=900) <= datetime.datetime.now(datetime.UTC)
    assert team.sts("job", 1).get_caller_identity()["Arn"] == answer["AssumedRoleUser"]["Arn"]
    assert answer["AssumedRoleUser"]["Arn"] == "arn:aws:sts::000000000000:assumed-role/ann/job"
    assert reads(team, "job") == {True}
    s3 = team.s3("job", 1)
    assert refusal(s3.get_object, Bucket="other", Key="x") == "AccessDenied"
    content = data.content("parts", 9 * data.MIB)
    s3.upload_fileobj(io.BytesIO(content), "data", "parts")
    assert requests.get(s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": "parts"}), timeout=60).content == content
    form = s3.generate_presigned_post("data", "by-form")
    assert requests.post(form["url"], form["fields"], files={"file": b"x"}, timeout=60).status_code == 204
    key, secret, token = team.sessions["job"]
    variables = {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret, "AWS_SESSION_TOKEN": token, "WEIR_TOKEN": ""}
    assert team.weir("get", "ais://data/by-form", "-", **variables) == "x"
    assert requests.get(team.weir("presign", "ais://data/by-form", **variables).strip(), timeout=60).content == b"x"
    until("the lines", lambda: audited(team.nodes, user="ann", key=team.keys["ann"][0], session="job", action="CompleteMultipartUpload"))
    assert audited(team.nodes, user="ann", action="AssumeRole", detail="job")
    assert not [part for part in team.sessions["job"][1:] if part in json.dumps(audited(team.nodes))]


def test_a_link_of_version_2_needs_the_setting(team):
    team.assume("old", "ann")
    link = team.s3("old", signature="s3").generate_presigned_url("get_object", {"Bucket": "data", "Key": NAMES[0]})
    assert "signature_v2" in requests.get(link, timeout=60).text
    team.weir("s3", "set", "signature_v2=true")
    assert requests.get(link, timeout=60).content == b"content"


def test_no_part_of_a_session_works_without_the_others(team):
    team.assume("wide", "ann")
    team.assume("narrow", "ann", allow("s3:ListBucket", "data"))
    (wide_id, wide_secret, wide_token), (key, secret, token) = team.sessions["wide"], team.sessions["narrow"]
    assert reads(team, "wide") == {True}
    for mixed in [(key, secret, wide_token), (wide_id, secret, wide_token), (wide_id, wide_secret, token), (wide_id, wide_secret, None),
                  (*team.keys["ann"], wide_token)]:
        team.sessions["mixed"] = mixed
        assert reads(team, "mixed") == {False}
    for field in [("Authorization", f"Bearer {wide_token}"), ("X-Amz-Security-Token", wide_token)]:
        assert team.ask(None, "GET", f"/v1/objects/data/{NAMES[0]}", None, [field]).status == 401


def test_a_session_ends_with_its_source(team):
    team.add("eve", "--read", "ais://data")
    revoked = team.nodes[0].token("--user", "eve", "--days", "2")
    team.assume("of-key", "eve")
    team.assume("of-session", "of-key")
    by_token(team, "of-token", team.tokens["eve"])
    by_token(team, "of-revoked", revoked)

    def working():
        return {name for name in ("of-key", "of-session", "of-token", "of-revoked") if True in reads(team, name)}

    team.weir("user", "set", "eve", "--read", "ais://other")
    assert working() == set()
    team.weir("user", "set", "eve", "--read", "ais://data")
    assert len(working()) == 4
    team.weir("token", "revoke", revoked)
    team.weir("key", "rm", team.keys["eve"][0])
    assert working() == {"of-token"}
    assert refusal(team.s3("of-key").get_object, Bucket="data", Key=NAMES[0]) == "InvalidToken"
    team.weir("user", "rm", "eve")
    # The same name, and the same key.
    team.add("eve", "--read", "ais://data")
    assert working() == set()


@pytest.mark.parametrize("named", ["front", "far"])
def test_a_policy_holds_under_every_name_of_its_bucket(team, named):
    team.weir("create", "--exists-ok", "ais://front", "-p", "backend_bck=s3://far")
    inverted = {"Effect": "Deny", "Action": "s3:GetObject", "NotResource": f"arn:aws:s3:::{named}/x"}
    for statements in ([allow("s3:GetObject", f"{named}/x")], [allow("s3:*", "*"), inverted]):
        team.assume("aliased", "root", *statements)
        for node in (0, 1):
            for bucket in ("/s3/front", "/s3/far", "/v1/objects/front"):
                assert [team.ask("aliased", "GET", f"{bucket}/{key}", node=node).status for key in "xy"] == [200, 403]
    second = {"action": "create-bck", "value": {"backend_bck": {"name": "far", "provider": "aws"}}}
    assert team.ask("aliased", "POST", "/v1/buckets/second?provider=ais", second).status == 403
    assert refusal(team.s3("aliased").delete_bucket, Bucket="front") == "AccessDenied"
    team.weir("rmb", "ais://front")


def test_a_denial_of_deletions_keeps_a_bucket_with_objects(team):
    team.assume("keeper", "root", allow("s3:*", "*"), allow("s3:DeleteObject", "other/x", effect="Deny"))
    assert team.ask("keeper", "DELETE", "/v1/buckets/other?provider=ais", {"action": "destroy-bck"}).status == 403


@pytest.mark.parametrize("method, path, body, status", [
    ("POST", "/v1/keys", {"user": "root"}, 403), ("DELETE", "/v1/objects/other/x", None, 403),
    ("POST", "/v1/objects/other/x", {"action": "rename-obj", "name": "y"}, 403),
    ("GET", "/v1/ml/moss/other", {"in": [{"objname": "x"}]}, 403), ("GET", "/v1/buckets/other", {"action": "list"}, 403),
    ("GET", "/v1/objects/other/x", None, 200), ("PUT", "/v1/objects/other/x", b"content", 200), ("GET", "/v1/users", None, 200),
])
def test_a_presigned_url_takes_no_arguments_from_its_body(team, method, path, body, status):
    request = AWSRequest(method, team.url + path)
    S3SigV4QueryAuth(Credentials(*team.keys["root"]), "s3", "us-east-1").add_auth(request)
    assert team.ask(None, method, request.url.removeprefix(team.url), body).status == status


def test_boto3_reaches_no_route_by_the_name_of_a_bucket(team):
    s3 = team.s3("root")
    for bucket in ("ais", "metrics"):
        for call in (s3.get_object, s3.put_object, s3.delete_object):
            assert refusal(call, Bucket=bucket, Key="other/x") == "InvalidBucketName"
        assert refusal(s3.list_objects_v2, Bucket=bucket) == "InvalidBucketName"
    # The owner remembers the route of an object that is read again.
    for name in NAMES * 4:
        assert team.must("GET", f"/ais/data/{name}").body == b"content"
        assert refusal(s3.get_object, Bucket="ais", Key=f"data/{name}") == "InvalidBucketName"


def test_a_session_of_a_limited_key_or_token_keeps_the_limit(team):
    team.keys["limited"] = "LIMITED", "the secret of a limited key"
    team.weir("key", "create", "ann", "--id", "LIMITED", "--read", "ais://data/train/", WEIR_KEY_SECRET=team.keys["limited"][1])
    team.assume("of-limited", "limited", allow("s3:*", "*"))
    by_token(team, "of-reader", team.nodes[0].token("--read-only"))
    for caller in ("of-limited", "of-reader"):
        assert reads(team, caller) == {True}
        assert {refusal(team.s3(caller).put_object, Bucket="data", Key=name) for name in NAMES} == {"AccessDenied"}


def test_a_session_with_a_policy_cannot_leave_it(team):
    team.assume("first", "root", allow("s3:*", "data", "data/*"))
    team.assume("second", "first")
    assert refusal(team.s3("second").get_object, Bucket="other", Key="x") == "AccessDenied"
    wider = json.dumps({"Statement": allow("s3:*", "*")})
    assert refusal(team.sts("first").assume_role, RoleArn=ROLE, RoleSessionName="third", Policy=wider) == "AccessDenied"
    team.assume("all", "root", allow("*", "*"))
    for method, target in [("GET", "/v1/users"), ("GET", "/metrics"), ("GET", "/v1/daemon?what=smap")]:
        assert (team.ask("all", method, target).status, team.ask("root", method, target).status) == (403, 200), target


def test_the_policy_of_a_catalog(team):
    team.assume("table", "root", allow(["s3:PutObject", "s3:DeleteObject", "s3:GetObject", "s3:GetObjectVersion"], "data/table/*"),
                allow("s3:ListBucket", "data", Condition={"StringLike": {"s3:prefix": "table/*"}}),
                {"Effect": "Allow", "Action": "admin:*"},
                {"Effect": "Allow", "Action": ["s3:GetBucketLocation", "s3:HeadBucket"], "Resource": "arn:aws-cn:s3:::data"},
                {"Effect": "Allow", "Action": ["kms:Decrypt"], "Resource": "arn:aws:kms:us-east-1:1:key/*",
                 "Condition": {"StringEquals": {"kms:ViaService": "s3"}}})
    s3 = team.s3("table")
    for number in range(6):
        s3.put_object(Bucket="data", Key=f"table/{number}", Body=b"x")
    assert s3.list_objects_v2(Bucket="data", Prefix="table/")["KeyCount"] == 6
    assert [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] in ([], ["data"])
    assert refusal(s3.get_bucket_location, Bucket="data") is None
    assert {refusal(s3.list_objects_v2, Bucket="data"), refusal(s3.get_object, Bucket="far", Key="x")} == {"AccessDenied"}
    assert b"policy does not let the user root use s3:GetObjectTagging" in team.ask("table", "GET", "/s3/data/table/0?tagging").body


def test_a_policy_decides_about_new_remote_and_listed_buckets(team):
    team.assume("maker", "root", allow("s3:*", "made-*", "far", "far/*"))
    s3 = team.s3("maker")
    assert [refusal(s3.create_bucket, Bucket=name) for name in ("made-1", "unmade")] == [None, "AccessDenied"]
    assert len(s3.get_object(Bucket="far", Key="x")["Body"].read()) == 10
    assert [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == ["far", "made-1"]
    assert [refusal(s3.delete_bucket, Bucket=name) for name in ("made-1", "other")] == [None, "AccessDenied"]
    team.assume("blind", "root", allow("s3:*", "*"), allow(["s3:ListAllMyBuckets", "s3:CreateBucket"], "*", effect="Deny"))
    assert {refusal(team.s3("blind").list_buckets), refusal(team.s3("blind").create_bucket, Bucket="made-2")} == {"AccessDenied"}


def test_a_rename_and_a_copy_of_a_bucket_need_the_new_name(team):
    team.assume("mover", "root", allow("s3:*", "moved-*"))
    assert team.ask("mover", "POST", "/v1/buckets/moved-1?provider=ais", {"action": "create-bck"}).status == 200

    def status(action, name):
        target = f"/v1/buckets/moved-1?provider=ais&bck_to=ais%2F%40%23%2F{name}%2F"
        return team.ask("mover", "POST", target, {"action": action, "value": {}}).status

    assert {status(action, name) for action in ("move-bck", "copy-bck") for name in ("far", "elsewhere")} == {403}
    assert status("move-bck", "moved-2") == 200


@pytest.mark.parametrize("limit, expected", [
    ([allow("s3:*", "other", "other/*"), allow("s3:DeleteObject", "other/old/kept*", effect="Deny")], "AccessDenied"),
    ([allow("s3:*", "other")], "AccessDenied"),
    ([allow("s3:*", "other", "other/old/*")], None),
], ids=["denied", "not allowed", "allowed"])
def test_a_lifecycle_rule_deletes_only_what_its_session_may_delete(team, limit, expected):
    team.assume("cleaner", "root", *limit)
    rules = {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Days": 1}}]}
    assert refusal(team.s3("cleaner").put_bucket_lifecycle_configuration, Bucket="other", LifecycleConfiguration=rules) == expected


def test_a_session_with_a_policy_sees_only_the_jobs_of_that_policy(team):
    for name, prefix in [("begins", "*"), ("renewed", "*"), ("sibling", "train/*")]:
        team.assume(name, "ann", allow("s3:*", "data", f"data/{prefix}"))
    order = {"action": "delete-listrange", "value": {"objnames": ["absent"]}}
    jobs = [team.ask(caller, "DELETE", "/v1/buckets/data?provider=ais", order).body.decode() for caller in ("begins", "ann")]

    def seen(caller):
        return [team.ask(caller, "GET", "/v1/cluster?what=status", {"id": job}).status == 200 for job in jobs]

    assert [seen(caller) for caller in ("renewed", "sibling", "ann")] == [[True, False], [False, False], [False, True]]
    assert team.ask("sibling", "PUT", "/v1/cluster", {"action": "stop", "value": {"id": jobs[0]}}).status == 403


def test_the_habits_of_minio_s_clients(team):
    """They name no region, and ask for days."""
    key, secret = team.keys["ann"]
    request = AWSRequest("POST", f"{team.url}/", {}, b"Action=AssumeRole&Version=2011-06-15&DurationSeconds=604800")
    SigV4Auth(Credentials(key, secret), "sts", "").add_auth(request)
    answer = once(team.nodes[0].port, "POST", "/", request.data, list(request.headers.items()))
    ends = datetime.datetime.fromisoformat(re.search("<Expiration>(.*?)<", answer.body.decode())[1])
    assert ends <= datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=12)


@pytest.mark.parametrize("agent, expected", [("trainer", {200}), ("other", {403})])
def test_a_condition_holds_at_the_owner_as_at_the_first_node(team, agent, expected):
    team.assume("agent", "ann", allow("s3:GetObject", "data/*", Condition={"StringEquals": {"aws:UserAgent": "trainer"}}))
    targets = [f"{start}/data/{name}" for name in NAMES for start in ("/s3", "/v1/objects")]
    assert {team.ask("agent", "GET", target, None, [("User-Agent", agent)]).status for target in targets * 3} == expected


def test_the_largest_policy_goes_with_the_longest_name(team):
    name = "é" * 512
    team.must("PUT", f"/s3/data/{urllib.parse.quote(name)}", b"content")
    team.assume("large", "ann", allow("s3:GetObject", "data/é*", *(f"data/{number:090}/*" for number in range(28))))
    assert len(team.sessions["large"][2]) > 3700
    for node in (0, 1):
        link = team.s3("large", node).generate_presigned_url("get_object", {"Bucket": "data", "Key": name})
        assert requests.get(link, timeout=60).content == b"content"
        assert team.ask("large", "GET", f"/v1/objects/data/{urllib.parse.quote(name)}", node=node).body == b"content"


@pytest.mark.parametrize("parameters, code", [
    ({"Action": "AssumeRoleWithSAML"}, "InvalidAction"),
    ({"DurationSeconds": "899"}, "ValidationError"),
    ({"DurationSeconds": "1h"}, "ValidationError"),
    ({"RoleSessionName": "<b>"}, "ValidationError"),
    ({"PolicyArns.member.1.arn": "arn:aws:iam::aws:policy/ReadOnlyAccess"}, "ValidationError"),
    ({"Policy": ""}, "ValidationError"),
    ({"SourceIdentity": "aws:x"}, "ValidationError"),
    ({"Action": "GetFederationToken"}, "ValidationError"),
    ({"Policy": "{"}, "MalformedPolicyDocument"),
    ({"Policy": {"Statement": []}}, "MalformedPolicyDocument"),
    ({"Policy": {"Statement": allow("s3:GetObjekt", "*", effect="Deny")}}, "MalformedPolicyDocument"),
    ({"Policy": {"Statement": {"Effect": "Allow", "NotAction": "s3:PutObjekt", "Resource": "*"}}}, "MalformedPolicyDocument"),
    ({"Policy": {"Statement": {"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:*:::data/*"}}}, "MalformedPolicyDocument"),
    ({"Policy": {"Statement": allow("s3:*", "*", Principal="*")}}, "MalformedPolicyDocument"),
    ({"Policy": {"Statement": {"Effect": "Deny", "Action": "s3:*", "Resource": "data/*"}}}, "MalformedPolicyDocument"),
    ({"Policy": {"Statement": allow("s3:*", "*", Condition={"StringEquals": {"s3:ExistingObjectTag/a": "b"}})}}, "MalformedPolicyDocument"),
    ({"Policy": {"Statement": allow("s3:*", "x" * 4000)}}, "PackedPolicyTooLarge"),
    ({"Policy": "x" * 40_000}, "ValidationError"),
], ids=lambda value: str(value)[:60])
def test_a_call_that_is_not_understood_is_refused(team, parameters, code):
    texts = {name: value if isinstance(value, str) else json.dumps(value) for name, value in parameters.items()}
    assert sts(team, "ann", **{"Action": "AssumeRole"} | texts) == (400, code)


def test_a_call_needs_a_credential_that_covers_its_body(team, start):
    assert sts(team, None, Action="AssumeRole") == (403, "MissingAuthenticationToken")
    assert sts(team, None, Action="AssumeRoleWithWebIdentity", WebIdentityToken=team.tokens["ann"]) == (400, "InvalidIdentityToken")
    client = team.sts("ann")
    client.meta.events.register("before-send", lambda request, **_: setattr(request, "body", request.body.replace("900", "901")))
    assert refusal(client.assume_role, RoleArn=ROLE, RoleSessionName="job", DurationSeconds=900) == "SignatureDoesNotMatch"
    trusted = start("trusted", auth={"trusted_networks": [{"network": "127.0.0.0/8", "user": "lab", "access": "admin"}]})
    for node in (trusted, start("open")):
        assert once(node.port, "POST", "/", b"Action=AssumeRole").status == 403


def test_boto3_and_aws_get_and_renew_the_sessions_of_a_profile(team, tmp_path):
    """Both renew a session in its last 15 minutes, so each request of theirs gets a new one."""
    key, secret = team.keys["ann"]
    (tmp_path / "config").write_text(f"[profile ann]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n[default]\n"
                                     f"role_arn = {ROLE}\nsource_profile = ann\nduration_seconds = 900\nrole_session_name = renewed\n")
    variables = aws_environment("", "") | {"AWS_CONFIG_FILE": str(tmp_path / "config"), "AWS_ENDPOINT_URL": team.url, "HOME": str(tmp_path)}
    script = "import boto3\ns3 = boto3.client('s3')\nfor _ in range(3): s3.head_object(Bucket='data', Key='train/0')"
    for command in ([sys.executable, "-c", script], [program("aws"), "s3", "ls", "s3://data/train/", "--page-size", "2"]):
        before = len(audited(team.nodes, action="AssumeRole", detail="renewed"))
        subprocess.run(command, env=variables, check=True, capture_output=True)
        until("three sessions", lambda before=before: len(audited(team.nodes, action="AssumeRole", detail="renewed")) >= before + 3)
