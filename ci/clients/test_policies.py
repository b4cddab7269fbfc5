"""Bucket policies on two hosts: crossed with every route of both APIs, with conditions, sessions, and callers without a credential."""

import itertools
import json
import re

import pytest
from etl_calls import shell
from harness import data
from harness.losses import until
from harness.node import ROOT
from harness.origin import Origin
from harness.stage import tar
from policy_rows import DELETE, GET, LIST, ON_OBJECTS, ON_THE_BUCKET, ONLY_DENIED, OTHER, PUT, WITHOUT_ROW

pytest.importorskip("boto3")
from harness.team import TOKEN_KEY, Team, refusal  # noqa: E402

SECRET = b"the secret content"
CONTENT = tar({"member.txt": SECRET})
NUMBERS = itertools.count()
# A denial of the plain action holds for these too.
GUARDS = {"GetObjectVersion": GET, "ListBucketVersions": LIST}
FAR_POLICY = "/v1/documents/far/policy?provider=aws"


@pytest.fixture(scope="module")
def team(assemble):
    origin = Origin()
    origin.make("far", "x", 10)
    transforms = {"enable": True, "commands": True, "workers": 1}
    team = Team(assemble("policies", hosts=2, shards=1, tokens=True, token_key=TOKEN_KEY, origins=[origin.url], etl=transforms).nodes)
    team.must("PUT", "/v1/etl", {"name": "to-upper", "runtime": shell("tr a-z A-Z")})
    team.add("owner", "--allow", "read,list,write,delete,admin=ais://data", "--read", "ais://out", "--write", "ais://out")
    team.add("guest", "--read", "ais://out", "--write", "ais://out")
    team.create("data", "out")
    for target in ("/s3/out/plain", "/s3/data/stays"):
        team.must("PUT", target, b"")
    yield team
    origin.stop()


@pytest.fixture(autouse=True)
def without_policy(team):
    yield
    team.must("DELETE", "/s3/data?policy")


def statement(effect, user, actions, *resources, **condition):
    return {"Effect": effect, "Principal": user if user == "*" else {"AWS": f"arn:aws:iam:::user/{user}"},
            "Action": [f"s3:{action}" for action in actions], "Resource": [f"arn:aws:s3:::{each}" for each in resources],
            **({"Condition": condition} if condition else {})}


def policy(*statements):
    return {"Version": "2012-10-17", "Statement": statements}


def enact(team, *statements, bucket="data"):
    team.must("PUT", FAR_POLICY if bucket == "far" else f"/s3/{bucket}?policy", policy(*statements))


def prepared(team, row, folder):
    """The values of a row's placeholders, for a new object."""
    prefix = f"{folder}/{next(NUMBERS)}/"
    values = {"p": prefix, "o": f"{prefix}shard.tar"}
    if re.search(r"\{[op]\}", str(row)):
        team.must("PUT", f"/s3/data/{values['o']}", CONTENT)
    if "{u}" in row.target:
        values["u"] = re.search("<UploadId>(.*?)<", team.must("POST", f"/s3/data/{values['o']}?uploads", b"").body.decode())[1]
        values["etag"] = team.must("PUT", f"/s3/data/{values['o']}?uploadId={values['u']}&partNumber=1", b"new").header("etag").strip('"')
    return values


def attempt(team, user, row, values):
    """Whether the route is refused, and the answer. The hosts take turns, and either may own the object."""
    def filled(text):
        return re.sub(r"\{(o|p|u|etag)\}", lambda found: values[found[1]], text)

    body, headers = None if row.body is None else filled(row.body).encode(), [(key, filled(value)) for key, value in row.headers]
    if body:
        headers.append(("Content-MD5", data.content_md5(body)))
    answer = team.ask(user, row.method, filled(row.target), body, headers, node=next(NUMBERS) // 3 % 2)
    return answer.status in (401, 403) or b"<Code>AccessDenied<" in answer.body, answer


def faults(team, user, rows, folder, is_permitted):
    found = []
    for row in rows:
        values = prepared(team, row, folder)
        is_refused, answer = attempt(team, user, row, values)
        # These routes fail after the check of the rights.
        may_fail = row.name in ("DeleteBucket", "GetObjectSubresource") or row.body == "{}"
        may_fail |= row in ON_THE_BUCKET and row.method == "GET" and answer.status == 404
        if is_refused == is_permitted(row) or not (is_refused or may_fail or answer.status < 300):
            found.append(f"{user}, {folder}: {row.name}, {row.method} {row.target}: {answer.status} {answer.body[:300]}")
        elif is_refused and row in ON_OBJECTS:
            assert SECRET not in answer.body and team.must("GET", f"/s3/data/{values['o']}").body == CONTENT, row
    return found


def needs_of(rows):
    return sorted(set().union(*(row.needs for row in rows)) - {OTHER})


@pytest.mark.parametrize("denied", [[GET], [PUT], [DELETE], sorted(set(needs_of(ON_OBJECTS)) - {GET, PUT, DELETE})], ids=min)
def test_a_denial_stops_the_routes_of_its_actions_on_its_names(team, denied):
    def is_permitted(row):
        # A job gives its copies the tags of their sources.
        tags = {"PutObjectTagging"} if row.name == "copy-listrange" and PUT in row.needs else set()
        return not (row.needs | tags | {GUARDS.get(need) for need in row.needs}) & set(denied)

    enact(team, statement("Deny", "owner", denied, "data/closed/*"))
    stopped = [row for row in ON_OBJECTS if not is_permitted(row)]
    assert faults(team, "owner", ON_OBJECTS, "closed", is_permitted) + faults(team, "owner", stopped, "open", lambda _: True) == []


@pytest.mark.parametrize("allowed", [[GET], [PUT], [DELETE], needs_of(ON_OBJECTS)], ids=lambda each: "+".join(each)[:30])
def test_a_leave_opens_the_routes_of_its_actions_on_its_names(team, allowed):
    def is_permitted(row):
        return row.needs <= set(allowed)

    enact(team, statement("Allow", "guest", allowed, "data/open/*"), statement("Allow", "guest", [LIST], "data"))
    opened = [row for row in ON_OBJECTS if is_permitted(row)]
    assert faults(team, "guest", ON_OBJECTS, "open", is_permitted) + faults(team, "guest", opened, "closed", lambda _: False) == []


@pytest.mark.parametrize("action", needs_of(ON_THE_BUCKET))
def test_an_action_on_the_bucket_decides_its_routes_and_no_others(team, action):
    enact(team, statement("Allow", "guest", [action], "data"), statement("Deny", "root", [action], "data"))
    found = faults(team, "guest", ON_THE_BUCKET, "open", lambda row: row.needs == {action})
    # An administrator can always mend the policy.
    own = [row for row in ON_THE_BUCKET if action in row.needs | {GUARDS.get(need) for need in row.needs}]
    assert found + faults(team, "root", own, "open", lambda _: action in ("GetBucketPolicy", "PutBucketPolicy")) == []


@pytest.mark.parametrize("action, stopped", [
    ("GetObjectAttributes", ["attributes", "attributes&versionId=null"]),
    ("GetObjectVersionAttributes", ["attributes&versionId=null"]),
    ("GetObjectAcl", ["acl", "acl&versionId=null"]),
    ("GetObjectVersionAcl", ["acl&versionId=null"]),
])
def test_a_denial_of_one_action_stops_it_and_its_form_with_versions(team, action, stopped):
    enact(team, statement("Deny", "owner", [action], "data/*"))
    for query in ("attributes", "attributes&versionId=null", "acl", "acl&versionId=null", "versionId=null"):
        headers = [("x-amz-object-attributes", "ETag")] if "attributes" in query else []
        answer = team.ask("owner", "GET", f"/s3/data/stays?{query}", None, headers)
        assert answer.status == (403 if query in stopped else 200), query


def test_a_denial_of_everything_binds_administrators(team):
    rows = [row for row in ON_OBJECTS + ON_THE_BUCKET + ONLY_DENIED if not row.needs & {"GetBucketPolicy", "PutBucketPolicy"}]
    cells = [(row, prepared(team, row, "open")) for row in rows]
    for bucket in ("data", "far"):
        enact(team, statement("Deny", "*", ["*"], bucket, f"{bucket}/*"), bucket=bucket)
    results = [(row, *attempt(team, "root", row, values)) for row, values in cells]
    team.must("DELETE", FAR_POLICY)
    assert [f"{row.name}: {answer.status} {answer.body[:300]}" for row, is_refused, answer in results if not is_refused] == []


def limit(effect, actions, *resources):
    """A statement of a session's policy."""
    return {name: value for name, value in statement(effect, "*", actions, *resources).items() if name != "Principal"}


@pytest.mark.parametrize("allowed", [[GET], [PUT], [DELETE], needs_of(ON_OBJECTS)], ids=lambda each: "+".join(each)[:30])
def test_the_policy_of_a_session_leaves_the_routes_of_its_actions_on_its_names(team, allowed):
    def is_permitted(row):
        return row.needs <= set(allowed)

    team.assume("limited", "root", limit("Allow", allowed, "data/open/*"), limit("Allow", [LIST], "data"),
                limit("Allow", ["*"], "out", "out/*"))
    opened = [row for row in ON_OBJECTS if is_permitted(row)]
    assert faults(team, "limited", ON_OBJECTS, "open", is_permitted) + faults(team, "limited", opened, "closed", lambda _: False) == []


def test_a_denial_of_a_session_stops_every_route(team):
    team.assume("denied", "root", limit("Allow", ["*"], "*"), limit("Deny", ["*"], "data", "data/*", "far", "far/*"))
    cells = [(row, prepared(team, row, "open")) for row in ON_OBJECTS + ON_THE_BUCKET + ONLY_DENIED]
    results = [(row, *attempt(team, "denied", row, values)) for row, values in cells]
    # A wrong signature would get 401.
    assert [f"{row.name}: {answer}" for row, is_refused, answer in results if not is_refused or answer.status == 401] == []


def test_a_session_has_the_rights_of_its_user_under_the_policy_of_the_bucket(team):
    def reads(row):
        return row.needs == {GET}

    enact(team, statement("Allow", "guest", [GET], "data/open/*"), statement("Allow", "guest", [LIST], "data"))
    team.assume("plain", "guest")
    team.assume("bold", "guest", limit("Allow", ["*"], "*"))
    for caller in ("plain", "bold"):
        closed = faults(team, caller, filter(reads, ON_OBJECTS), "closed", lambda _: False)
        assert faults(team, caller, ON_OBJECTS, "open", reads) + closed == []


def test_every_route_has_a_row():
    manual = (ROOT / "docs/reference/api.md").read_text()

    def column(title, number):
        lines = manual.split(f"### {title}\n")[1].split("\n\n")[0].strip().splitlines()[2:]
        return {name for line in lines for name in re.findall("`(.*?)`", line.split("|")[number])}

    documented = column("S3 operations", 1) | column("AIS objects", 2) | column("AIS buckets", 2)
    assert len(documented) > 60 and documented - {row.name for row in ON_OBJECTS + ON_THE_BUCKET + ONLY_DENIED} == WITHOUT_ROW


def test_a_job_is_refused_if_a_denial_may_concern_it(team):
    enact(team, statement("Deny", "owner", [GET, DELETE], "data/*.key"))
    for selection in ({"template": "open/"}, {"template": ""}, {"objnames": ["a", "b.key"]}, {"template": "a{0..1}.key"}):
        answer = team.ask("owner", "DELETE", "/v1/buckets/data?provider=ais", {"action": "delete-listrange", "value": selection})
        assert answer.status == 403 and b"policy" in answer.body, (selection, answer)


def test_callers_without_a_credential_need_the_setting_of_the_cluster(team):
    public = statement("Allow", "*", [GET], "data/open/*")
    refused = team.ask("root", "PUT", "/s3/data?policy", policy(public))
    assert refused.status == 403 and b"anonymous" in refused.body
    team.weir("s3", "set", "anonymous=true")
    enact(team, public)
    root = team.s3("root")
    assert root.get_bucket_policy_status(Bucket="data")["PolicyStatus"]["IsPublic"]
    reads = [row for row in ON_OBJECTS if row.name in ("GetObject", "HeadObject", "GetObjectAttributes", "read", "read by the short path",
                                                        "read a member", "properties") and row.needs == {GET}]
    writes = [row for row in ON_OBJECTS + ON_THE_BUCKET if row.needs != {GET}]
    assert faults(team, None, reads, "open", lambda _: True) + faults(team, None, writes, "open", lambda _: False) == []
    assert faults(team, None, reads, "closed", lambda _: False) == []
    for target in ("/s3", "/v1/buckets", "/v1/daemon?what=smap", "/v1/daemon?what=bmd", "/metrics", "/s3/out/plain", "/v1/users"):
        assert team.ask(None, "GET", target).status in (401, 403), target
    block = {"BlockPublicPolicy": True, "RestrictPublicBuckets": True}
    root.put_public_access_block(Bucket="data", PublicAccessBlockConfiguration=block)
    assert faults(team, None, reads, "open", lambda _: False) == []
    assert refusal(root.put_bucket_policy, Bucket="data", Policy=json.dumps(policy(public))) == "AccessDenied"
    root.delete_public_access_block(Bucket="data")
    team.weir("s3", "set", "anonymous=false")
    assert faults(team, None, reads, "open", lambda _: False) == []


@pytest.mark.parametrize("condition, holds", [
    ({"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}, True),
    ({"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "::1"]}}, False),
    ({"Bool": {"aws:SecureTransport": "true"}}, False),
    ({"DateLessThan": {"aws:CurrentTime": "2100-01-01T00:00:00Z"}}, True),
    ({"StringEquals": {"s3:ExistingObjectTag/class": "open"}}, True),
    ({"StringEquals": {"s3:ExistingObjectTag/class": "other"}}, False),
    ({"StringLike": {"aws:UserAgent": "Boto3/*"}}, True),
])
def test_a_condition_holds_at_the_owner_as_at_the_first_node(team, condition, holds):
    names = [f"tagged/{n}" for n in range(6)]
    for name in names:
        team.must("PUT", f"/s3/data/{name}", SECRET, [("x-amz-tagging", "class=open")])
    enact(team, statement("Allow", "guest", [GET], "data/*", **condition), statement("Deny", "owner", [GET], "data/*", **condition))
    for user, is_permitted in (("guest", holds), ("owner", not holds)):
        s3 = team.s3(user)
        calls = [(s3.get_object, {"Bucket": "data"}), (s3.head_object, {"Bucket": "data"})]
        assert {refusal(call, Key=name, **more) is None for name in names for call, more in calls} == {is_permitted}, user
        if not is_permitted:
            assert {refusal(s3.copy_object, Bucket="out", Key="c", CopySource=f"data/{name}") for name in names} == {"AccessDenied"}


def test_a_folder_for_each_user(team):
    enact(team, statement("Allow", "guest", [GET, PUT], "data/home/${aws:username}/*"),
          statement("Allow", "guest", [LIST], "data", StringLike={"s3:prefix": "home/${aws:username}/*"}))
    guest = team.s3("guest")
    guest.put_object(Bucket="data", Key="home/guest/a", Body=b"a")
    assert guest.list_objects_v2(Bucket="data", Prefix="home/guest/")["KeyCount"] == 1
    assert refusal(guest.put_object, Bucket="data", Key="home/owner/a") == "AccessDenied"
    assert {refusal(guest.list_objects_v2, Bucket="data", Prefix=prefix) for prefix in ("", "home/", "home/guest")} == {"AccessDenied"}


@pytest.mark.parametrize("change, named", [
    ({"Action": "s3:GetObjekt"}, "GetObjekt"),
    ({"Condition": {"StringEquals": {"aws:SourceVpc": "v"}}}, "aws:SourceVpc"),
    ({"Condition": {"StringSounds": {"aws:Referer": "v"}}}, "StringSounds"),
    ({"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}}}, "10.0.0.0/33"),
    ({"Resource": "arn:aws:s3:::out/*"}, "out"),
    ({"Principal": {"Service": "logging.s3.amazonaws.com"}}, "Service"),
    ({"Effekt": "Allow"}, "Effekt"),
])
def test_a_policy_that_is_not_understood_is_refused(team, change, named):
    answer = team.ask("root", "PUT", "/s3/data?policy", policy(statement("Deny", "owner", [GET], "data/*") | change))
    assert answer.status == 400 and b"MalformedPolicy" in answer.body and named.encode() in answer.body, answer
    assert team.ask("root", "GET", "/s3/data?policy").status == 404


def test_a_denial_follows_its_bucket_and_survives_a_restart(team):
    team.create("before")
    team.must("PUT", "/s3/before/closed", SECRET)
    team.add("reader", "--read", "*")
    enact(team, statement("Deny", "reader", [GET], "before/closed"), bucket="before")
    until("the jobs end", lambda: team.must("GET", "/v1/cluster?what=running_all", {}).body in (b"null", b"[]"))
    team.weir("mv", "ais://before", "ais://after")
    for node in team.nodes:
        node.kill9()
    for node in team.nodes:
        node.launch()
    until("the object is served", lambda: all(node.answers() for node in team.nodes)
          and team.ask("root", "GET", "/s3/after/closed").status == 200)
    assert [team.ask("reader", "GET", "/s3/after/closed", node=node).status for node in (0, 1)] == [403, 403]
    team.must("DELETE", "/v1/buckets/after?provider=ais", {"action": "destroy-bck"})
    team.create("after")
    assert team.ask("root", "GET", "/s3/after?policy").status == 404
