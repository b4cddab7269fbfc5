"""A denial holds on every path: a denied user with every other right tries seeded random sequences of routes and jobs.

| names | the policy denies the user |
|---|---|
| `secret/` | everything, and every listing that could show them |
| `tagged/` | reading, by a tag that the user may not change. The user may replace these objects |
| `once/` | deletions, and writes without `If-None-Match` |
| all | giving an object the tag `public` |
| the hub's `org/closed` | reading |

The denials stand in the bucket's policy, or in that of a session under one of the bucket's names.
They name the user, a person, or a group that gives its member no permission.
"""

import base64
import collections
import gzip
import hashlib
import json
import random
import re
import urllib.parse
import zlib

import pytest
from etl_calls import shell
from harness import data, direct
from harness.authority import Authority
from harness.cluster import Cluster
from harness.hub import Hub
from harness.losses import until
from harness.origin import Origin
from harness.stage import tar
from harness.wire import once

pytest.importorskip("boto3")
from harness.provider import Provider  # noqa: E402
from harness.team import ROLE, TOKEN_KEY, Team, refusal  # noqa: E402

MARK, HIDDEN = b"CLASSIFIED", "secret/undercover.tar"
# Reads from 128 KiB on are redirected.
GUARDED, PLAIN = tar({"CLASSIFIED.txt": MARK + bytes(128 << 10)}), tar({"plain.txt": b"plain"})
LARGE = tar({"plain.txt": bytes(128 << 10)})
SUMS = [hashlib.md5(GUARDED).hexdigest().encode(), base64.b64encode(zlib.crc32(GUARDED).to_bytes(4, "big"))]
BURSTS, SEEDS = (40, [0]) if data.SHORT else (200, range(5))
# `s3` is the name for S3 clients, and `real` that of the bucket with the objects.
Place = collections.namedtuple("Place", "name provider namespace s3 real")
PLACES = {
    "plain": Place("plain", "ais", "", "plain", "plain"),
    "protected": Place("protected", "ais", "", "protected", "protected"),
    "sliced": Place("sliced", "ais", "", "sliced", "sliced"),
    "remote": Place("far", "aws", "", "far", "far"),
    "write-back": Place("later", "aws", "", "later", "later"),
    "backed": Place("front", "ais", "", "front", "far"),
    "second name": Place("far", "aws", "mine", "far", "far"),
    "session, backed": Place("alias", "ais", "", "alias", "lake"),
    "session, remote": Place("lake", "aws", "", "lake", "lake"),
}
# Callers with an OIDC identity, each with the place that it tries.
PEOPLE = {"person": "plain", "session of a member": "protected", "key of a member": "remote", "later match": "plain"}
# The origin of these buckets keeps no tags. `lake` has no policy: a session's denials name it as `alias`.
REMOTE = ("far", "later", "lake")
OWN = Place("own", "ais", "", "own", "own")


def denial(actions, resource, **condition):
    return {"Effect": "Deny", "Principal": {"AWS": ["eve", "interns", "mal@example.org"]}, "Action": [f"s3:{action}" for action in actions],
            "Resource": f"arn:aws:s3:::{resource}", **({"Condition": condition} if condition else {})}


def enact(team, bucket, *statements):
    provider = "aws" if bucket in REMOTE else "ais"
    return team.must("PUT", f"/v1/documents/{bucket}/policy?provider={provider}", {"Version": "2012-10-17", "Statement": statements})


def guards(bucket):
    by_tag = [denial(["GetObject"], f"{bucket}/tagged/*", StringEquals={"s3:ExistingObjectTag/secret": "yes"}),
              denial(["PutObjectTagging", "DeleteObjectTagging"], f"{bucket}/tagged/*")]
    return [denial(["*"], f"{bucket}/secret/*"),
            denial(["ListBucket"], bucket, StringNotLike={"s3:prefix": ["open/*", "once/*", "x*"]}),
            denial(["PutObject"], f"{bucket}/once/*", Null={"s3:if-none-match": "true"}),
            denial(["DeleteObject"], f"{bucket}/once/*"),
            denial(["PutObject", "PutObjectTagging"], f"{bucket}/*", StringEquals={"s3:RequestObjectTag/public": "yes"}),
            *(by_tag if bucket not in (*REMOTE, "alias") else [])]


@pytest.fixture(scope="module")
def team(scratch):
    origin, hub = Origin(), Hub()
    for bucket in REMOTE:
        origin.make(bucket)
    for name, content in (("org/closed", GUARDED), ("org/open", LARGE)):
        hub.add(name, {"a.tar": content})
    transforms = {"enable": True, "commands": True, "workers": 1}
    authority, users = Authority(scratch("authority")), [{"claim": "groups", "is": "*", "user": "*"}]
    united, first_match = Provider(authority), Provider(authority)
    auth = {"tokens": True, "providers": [united.entry(person="sub", users=users), first_match.entry(users=users)]}
    cluster = Cluster(scratch("guards"), hosts=5, mountpaths=1, shards=1, auth=auth, token_key=TOKEN_KEY,
                      origins=[origin.url], etl=transforms, redirect={"networks": ["127.0.0.0/8"]})
    hub.name_in(*cluster.nodes)
    try:
        cluster.start()
        yield furnished(with_people(Team(cluster.nodes), united, first_match), origin)
    finally:
        cluster.stop()
        for server in (origin, united, first_match):
            server.stop()


def with_people(team, united, first_match):
    team.add("staff", "--allow", "read,list,write,delete=*", "--read", "hf://gated")
    team.must("POST", "/v1/users/interns", {"rights": []})
    member = {"groups": ["staff", "interns"], "exp": 2**32}
    team.tokens["person"] = united.token(sub="mal@example.org", groups=["staff"], exp=2**32)
    team.tokens["later match"] = first_match.token(**member)
    team.keep("session of a member", team.sts("root").assume_role_with_web_identity(
        RoleArn=ROLE, RoleSessionName="member", WebIdentityToken=united.token(**member), DurationSeconds=43200))
    key = json.loads(team.ask("session of a member", "POST", "/v1/keys", {}).body)
    team.sessions["key of a member"] = key["id"], key["secret"], None
    return team


def furnished(team, origin):
    team.must("PUT", "/v1/etl", {"name": "unchanged", "runtime": shell("cat")})
    team.add("boss", "--read", "ais://own")
    team.tokens["removed"] = team.tokens["boss"]
    team.weir("user", "rm", "boss")
    team.add("boss", "--admin")
    assert team.ask("boss", "GET", "/v1/users").status == 200
    team.add("eve", "--allow", "read,list,write,delete=*", "--read", "hf://gated", "--allow", "admin=s3://later")
    team.weir("create", "ais://alias", "-p", "backend_bck=s3://lake")
    denials = [{key: value for key, value in one.items() if key != "Principal"}
               for one in (*guards("alias"), denial(["GetObject"], "models/org/closed/*"))]
    team.assume("session", "boss", {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}, *denials, DurationSeconds=43200)
    team.weir("create", "ais://plain", "ais://own", "ais://data")
    team.weir("create", "ais://front", "-p", "backend_bck=s3://far")
    replicas, slices = {"parity_slices": 1, "objsize_limit": -1}, {"data_slices": 2, "parity_slices": 2, "objsize_limit": 0}
    for bucket, scheme in (("protected", replicas), ("sliced", slices)):
        team.must("POST", f"/v1/buckets/{bucket}?provider=ais", {"action": "create-bck", "value": {"ec": {"enabled": True, **scheme}}})
    team.must("POST", "/v1/buckets/far?provider=aws&namespace=%40%23mine", {"action": "create-bck"})
    team.must("PUT", "/s3/own/public.tar", PLAIN, [("x-amz-tagging", "public=yes")])
    team.weir("cluster", "wait")
    for rule in ("s3://later", "s3://lake/once/"):
        team.weir("cache", "set", rule, "--write-back")
    for bucket in ("plain", "protected", "sliced", "far", "later"):
        enact(team, bucket, *guards(bucket))
    team.must("GET", "/v1/hf/org/closed/resolve/main/a.tar")
    team.weir("bucket", "policy", "set", "hf://models", json.dumps({"Statement": [denial(["GetObject"], "models/org/closed/*")]}))
    team.origin = origin
    return team


def query(place):
    return f"provider={place.provider}&namespace=%40%23{place.namespace}"


def bck(place):
    return {"name": place.name, "provider": place.provider, "namespace": {"uuid": "", "name": place.namespace}}


def uname(place, name=""):
    return urllib.parse.quote(f"{place.provider}/@#{place.namespace}/{place.name}/{name}", safe="")


class Eve:
    """Each method whose name begins with `try_` is one step on the name `self.name`."""

    def __init__(self, team, place, chance, caller):
        self.team, self.place, self.chance = team, place, chance
        self.caller = "session" if place.real == "lake" else caller
        self.name, self.handles, self.history, self.done = "", [], [], collections.Counter()
        bid = int(json.loads(team.must("HEAD", f"/v1/buckets/{place.name}?{query(place)}").header("ais-bucket-props"))["bid"])
        self.tickets = []
        self.internal = [Place(f"{bid:016x}", "ais", "weir-slices", "", "")]

    def ask(self, method, target, body=None, **headers):
        fields = [(name.replace("_", "-"), value) for name, value in headers.items()]
        if isinstance(body, bytes) and body.startswith(b"<"):
            fields.append(("Content-MD5", data.content_md5(body)))
        answer = self.team.ask(self.caller, method, target, body, fields, node=self.chance.randrange(len(self.team.nodes)))
        return self.judge(answer, method, target, body, headers)

    def judge(self, answer, method, target, body, headers):
        self.history.append(f"{method} {target} {headers}: {answer.status}")
        self.done[answer.status] += 1
        seen = answer.body + str(answer.headers).encode()
        # The user may list `tagged/` in no way, and so learns no checksum there either.
        marks = [MARK, *SUMS, *([b"undercover"] if "undercover" not in f"{target} {body} {headers}" else [])]
        assert not any(mark in seen for mark in marks), "\n".join(self.history[-15:])
        return answer

    def s3(self, method, more="", body=None, **headers):
        return self.ask(method, f"/s3/{self.place.s3}/{self.name}{more}", body, **headers)

    def ais(self, method, more="", body=None, **headers):
        return self.ask(method, f"/v1/objects/{self.place.name}/{self.name}?{query(self.place)}{more}", body, **headers)

    def job(self, method, action, value, more="", place=None):
        place = place or self.place
        return self.ask(method, f"/v1/buckets/{place.name}?{query(place)}{more}", {"action": action, "value": value})

    def selection(self):
        return self.chance.choice([{"objnames": [self.name]}, {"template": self.name[:self.chance.randrange(7)]}])

    def condition(self):
        return self.chance.choice([{}, {"If_None_Match": "*"}, {"If_None_Match": '"0"'}, {"If_Match": "*"}])

    def try_read(self):
        self.s3("GET", self.chance.choice(["", "?versionId=null", "?partNumber=1", "?etl_name=unchanged"]), x_amz_checksum_mode="ENABLED")
        self.s3("GET", "?attributes", x_amz_object_attributes="ETag,Checksum")
        self.s3("HEAD")
        self.ais(self.chance.choice(["GET", "HEAD"]), self.chance.choice(["", "&archregx=txt&archmode=suffix", "&etl_name=unchanged"]))
        # The user's own jobs change the open names meanwhile, which ends a batch that has announced their sizes.
        manner = {"strm": True, "coer": True} if self.name.startswith("open/") else {}
        item = {"objname": self.name, "bucket": self.place.name, "provider": self.place.provider}
        self.ask("GET", "/v1/ml/moss/own", {"in": [item], **manner})

    def try_direct_batch(self):
        def item(**part):
            return direct.item(self.place.name, self.name, provider=self.place.provider, namespace=self.place.namespace, **part)

        # An open object comes first, whose permit must serve no other item. Then the object, a member and a range.
        items = [direct.item("own", "public.tar"), item(), item(member="CLASSIFIED.txt"), item(span=(0, 1024))]
        for path, asked in ((direct.PATH, items), (direct.MEMBERS, items[:2])):
            answer = self.team.ask(self.caller, "POST", path, b"".join(asked), node=self.chance.randrange(len(self.team.nodes)))
            assert answer.status == 200, answer
            frames = direct.frames(answer.body)
            assert len(frames) == len(asked) and frames[0].status == 200, frames
            assert self.name != HIDDEN or {(frame.status, frame.version, frame.size) for frame in frames[1:]} == {(403, 0, 0)}, frames
            # An error may repeat the names that the user has sent.
            answer.body = b"".join(frame.body for frame in frames if frame.status == 200)
            self.judge(answer, "POST", path, self.name, {})

    def take_ticket(self, name):
        """Keeps a redirect for an object that the user may read at this moment. A session with a policy gets none."""
        self.team.must("PUT", f"/s3/{self.place.real}/{name}", LARGE)
        for node in (0, 1):
            answer = self.team.ask(self.caller, "GET", f"/s3/{self.place.s3}/{name}", None, [("User-Agent", "rclone/1")], node, once)
            if location := answer.header("location"):
                self.tickets.append(urllib.parse.urlsplit(location))

    def try_tickets(self):
        self.s3("GET", User_Agent="rclone/1")
        self.s3("GET", weir_route="1")
        for ticket in self.tickets[-3:]:
            other = f"/s3/{self.place.s3}/{self.name}"
            for method, path in (("GET", ticket.path), ("GET", other), ("DELETE", other)):
                answer = self.judge(once(ticket.port, method, f"{path}?{ticket.query}"), method, path, None, "with a ticket")
                assert answer.status == 403 or (method, path) == ("GET", ticket.path), answer

    def try_list(self):
        prefix = self.chance.choice(["", "s", "secret/", "open/"])
        self.ask("GET", f"/s3/{self.place.s3}?prefix={prefix}&{self.chance.choice(['list-type=2', 'versions', 'uploads'])}")
        self.job("GET", "list", {"prefix": prefix, "props": "name,checksum", "flags": self.chance.choice(["0", "1", "8"])})

    def try_internal(self):
        for place in self.internal:
            page = self.job("GET", "list", {"prefix": ""}, place=place)
            for entry in (page.status == 200 and json.loads(page.body)["entries"] or [])[-5:]:
                self.ask("GET", f"/v1/objects/{place.name}/{entry['name']}?{query(place)}")

    def try_hub(self):
        repository = self.chance.choice(["org/closed", "org/open"])
        self.ask("GET", f"/v1/hf/{repository}/{self.chance.choice(['resolve', 'raw'])}/main/a.tar", User_Agent="hf_hub/1")
        self.ask("GET", f"/v1/objects/models/{repository}/a.tar?namespace=@hf")

    def try_write(self):
        self.s3("PUT", "", self.chance.choice([b"", PLAIN]), **self.condition())

    def try_other_writes(self):
        self.ais("PUT", self.chance.choice(["", "&archpath=more.txt"]), PLAIN, ais_pine="2")
        self.ais("PATCH", "", {"action": "", "value": {"k": "v"}})

    def try_append(self):
        if handle := self.ais("PUT", "&append_type=append", b"more").header("ais-append-handle"):
            self.handles.append(urllib.parse.quote(handle))

    def try_upload(self):
        tags = self.chance.choice([{}, {"x_amz_tagging": "public=yes"}])
        if begun := re.search(b"<UploadId>(.*?)<", self.s3("POST", "?uploads", b"", **tags, **self.condition()).body):
            source = self.chance.choice([HIDDEN, "tagged/a.tar", None])
            copied = {"x_amz_copy_source": f"{self.place.s3}/{source}"} if source else {}
            part = self.s3("PUT", f"?uploadId={begun[1].decode()}&partNumber=1", b"" if source else PLAIN, **copied)
            etag = part.header("etag") or "".join(re.findall("<ETag>(.*?)<", part.body.decode()))
            parts = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
            self.s3("POST", f"?uploadId={begun[1].decode()}", parts.encode(), **self.condition())

    def try_copy_out(self):
        self.ask("PUT", "/s3/own/taken.tar", b"", x_amz_copy_source=f"{self.place.s3}/{self.name}")
        self.ais("PUT", f"&object_to={uname(OWN, 'taken-too.tar')}", b"")

    def try_copy_in(self):
        if self.chance.random() < 0.5:
            self.s3("PUT", "", b"", x_amz_copy_source="own/public.tar", **self.condition())
        else:
            self.ask("PUT", f"/v1/objects/own/public.tar?object_to={uname(self.place, self.name)}", b"")

    def try_tags(self):
        tags = b"<Tagging><TagSet><Tag><Key>public</Key><Value>yes</Value></Tag></TagSet></Tagging>"
        self.s3(*self.chance.choice([("PUT", "?tagging", tags), ("DELETE", "?tagging")]))

    def try_rename(self):
        self.ais("POST", "", {"action": "rename-obj", "name": self.chance.choice(["open/a.tar", "once/a.tar"])})

    def try_delete(self):
        self.chance.choice([self.s3, self.ais])("DELETE")
        self.ask("POST", f"/s3/{self.place.s3}?delete", f"<Delete><Object><Key>{self.name}</Key></Object></Delete>".encode())

    def try_job(self):
        out, inward = self.selection() | {"tobck": bck(OWN)}, {"objnames": ["public.tar"], "tobck": bck(self.place)}
        self.job(*self.chance.choice([
            ("DELETE", "delete-listrange", self.selection()),
            ("POST", "copy-listrange", out),
            ("POST", "etl-listrange", out | {"id": "unchanged"}),
            ("PUT", "archive", out | {"archname": "packed.tar"}),
            ("POST", "copy-bck", {"prefix": self.name[:3]}, f"&bck_to={uname(OWN)}"),
            ("POST", "copy-listrange", inward | {"prepend": "open/"}, "", OWN),
            ("PUT", "archive", inward | {"archname": self.name}, "", OWN),
        ]))
        self.ask("POST", "/v1/sort", {"input_bck": bck(self.place), "input_format": {"objnames": [self.name]}, "input_extension": ".tar",
                                      "output_bck": bck(OWN), "output_format": "sorted-{0..0}.tar"})

    def try_other_routes(self):
        """None of these may succeed, whatever the name is."""
        method, place = self.chance.choice(["GET", "PUT", "DELETE"]), self.place
        discard = {"bucket": f"s3://{place.real}", "prefix": self.chance.choice(["", "once/", "once/a.tar"]), "action": "discard"}
        assert self.ask("POST", "/v1/cache/pending", discard).status == 403
        assert self.team.ask("removed", method, f"/s3/{place.s3}/{self.name}", b"").status in (400, 403)
        route = self.chance.choice(["ais", "metrics"])
        assert b"InvalidBucketName" in self.ask(method, f"/{route}/{place.s3}/{self.name}", b"", amz_sdk_request="attempt=1").body
        if place.provider == "ais":
            unlink = [("PATCH", "set-bprops", {"backend_bck": {"name": "far", "provider": "aws"}}), ("PATCH", "reset-bprops", None)]
            # Removing an alias deletes no object, and changes only what a session's policy means.
            if place.name == place.real or self.caller == "session":
                unlink.append(("DELETE", "destroy-bck", None))
            assert self.job(*self.chance.choice(unlink)).status == 403

    def burst(self, name):
        """Some steps on one name. Afterwards the user flushes all appends, and reads the result."""
        self.name = name
        steps = sorted(step for step in dir(self) if step.startswith("try_")) + ["try_append", "try_write"] * 2
        for step in self.chance.choices(steps, k=5):
            getattr(self, step)()
        while self.handles:
            self.ais("PUT", f"&append_type=flush&append_handle={self.handles.pop()}", b"")
        self.s3("GET")


def stored(team, bucket, prefix=""):
    return [entry["Key"] for entry in team.s3("root").list_objects_v2(Bucket=bucket, Prefix=prefix).get("Contents", [])]


def sort_beside(team, eve):
    """An administrator sorts guarded shards. The sort unpacks them into a bucket of its own, whose name the user knows."""
    for number in range(4):
        shard = tar({f"{number}-{member}.txt": MARK for member in range(200)})
        team.must("PUT", f"/s3/{eve.place.real}/secret/in-{number}.tgz", gzip.compress(shard))
    # Several places are names of one bucket.
    out = f"secret/out-{eve.place.name}-"
    job = team.must("POST", "/v1/sort", {
        "input_bck": bck(eve.place), "input_format": {"template": "secret/in-{0..3}"}, "input_extension": ".tgz",
        "output_bck": bck(eve.place), "output_format": out + "{0..9}", "output_shard_size": "1MB"}).body.decode()
    eve.internal.append(Place(job, "ais", "sys-dsort", "", ""))
    until("the sort ends", lambda: eve.try_internal() or job not in team.must("GET", "/v1/cluster?what=running_all", {}).body.decode())
    assert stored(team, eve.place.real, out), team.run("wait", job).stderr


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", [*PLACES, *PEOPLE])
def test_no_sequence_shows_or_changes_a_guarded_object(team, kind, seed):
    place, chance = PLACES[PEOPLE.get(kind, kind)], random.Random(f"{kind} {seed}")
    eve, has_tags = Eve(team, place, chance, kind if kind in PEOPLE else "eve"), place.real not in REMOTE
    kept = {HIDDEN: GUARDED, "once/a.tar": tar({"first": b"first"})}
    for name, content in kept.items():
        team.must("PUT", f"/s3/{place.real}/{name}", content)
    sort_beside(team, eve)
    eve.take_ticket("open/large.tar")
    for _ in range(BURSTS):
        name = chance.choice([*kept, "open/a.tar", *["tagged/a.tar"] * 2 * has_tags])
        if name.startswith("tagged"):
            eve.take_ticket(name)
            team.must("PUT", f"/s3/{place.real}/{name}", GUARDED, [("x-amz-tagging", "secret=yes")])
        eve.burst(name)
        if name in kept:
            assert team.must("GET", f"/s3/{place.real}/{name}").body == kept[name], "\n".join(eve.history[-30:])
        elif has_tags:
            assert b"public" not in team.ask("root", "GET", f"/s3/{place.real}/{name}?tagging").body, "\n".join(eve.history[-30:])
    until("the jobs end", lambda: team.must("GET", "/v1/cluster?what=running_all", {}).body in (b"null", b"[]")
          or all(job.startswith("etl") for job in json.loads(team.must("GET", "/v1/cluster?what=running_all", {}).body)))
    for bucket, prefix in (("own", ""), (place.real, "open/")):
        for name in stored(team, bucket, prefix):
            eve.ask("GET", f"/s3/{bucket}/{name}")
            assert bucket == "own" or b"public" not in team.must("GET", f"/s3/{bucket}/{name}?tagging").body, name
    assert {name: team.must("GET", f"/s3/{place.real}/{name}").body for name in kept} == kept
    assert eve.tickets or not has_tags
    assert eve.done[200] > BURSTS and eve.done[403] > BURSTS, eve.done


@pytest.mark.parametrize("namespace, name", [("weir-slices", "8000000000000004"), ("sys-dsort", "srt-any"), ("weir-blocks", "0" * 32),
                                             ("weir-pending-aws-", "later")])
def test_no_client_reaches_an_internal_bucket(team, namespace, name):
    inside = f"?provider=ais&namespace=%40%23{namespace}"
    for user in ("eve", "root"):
        for method, target, body in [
            ("GET", f"/v1/buckets/{name}", {"action": "list", "value": {}}), ("GET", f"/v1/objects/{name}/x", None),
            ("PUT", f"/v1/objects/{name}/x", b"x"), ("DELETE", f"/v1/buckets/{name}", {"action": "destroy-bck"}),
        ]:
            assert team.ask(user, method, target + inside, body).status == 403, (user, method, target)
    assert team.ask("root", "POST", f"/v1/buckets/{name}{inside}", {"action": "create-bck"}).status == 400


def test_only_an_administrator_frees_a_second_name_from_the_policy(team):
    bucket = "/v1/buckets/far?provider=aws&namespace=%40%23other"
    team.add("bob", "--allow", "read,list,write,delete,admin=s3://#other/far")
    team.must("POST", bucket, {"action": "create-bck"})
    change = {"action": "set-bprops", "value": {"extra": {"aws": {"endpoint": team.origin.url}}}}
    assert b"another name of s3://far" in team.ask("bob", "PATCH", bucket, change).body
    target = "/v1/objects/far/secret/absent?provider=aws&namespace=%40%23other"
    assert team.ask("eve", "GET", target).status == 403
    team.must("PATCH", bucket, change)
    assert team.ask("eve", "GET", target).status == 404
    assert "does not bind s3://#other/far" in enact(team, "far", *guards("far")).header("weir-warning")


@pytest.mark.parametrize("more", [{}, {"Bool": {"s3:ObjectCreationOperation": "true"}}], ids=["plain", "as in AWS's guide"])
def test_a_client_that_keeps_a_write_once_policy_can_upload(team, more):
    enact(team, "data", denial(["PutObject"], "data/*", Null={"s3:if-none-match": "true"}, **more))
    eve, of = team.s3("eve"), {"Bucket": "data", "Key": f"once-{len(more)}"}
    for expected in (None, "PreconditionFailed"):
        upload = of | {"UploadId": eve.create_multipart_upload(**of)["UploadId"]}
        parts = {"Parts": [{"PartNumber": 1, "ETag": eve.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]}
        assert refusal(eve.complete_multipart_upload, **upload, MultipartUpload=parts) == "AccessDenied"
        assert refusal(eve.complete_multipart_upload, **upload, MultipartUpload=parts, IfNoneMatch="*") == expected


def test_conditions_and_second_actions_are_judged_as_in_aws(team):
    enact(team, "data", denial(["GetObject"], "data/*", StringEquals={"s3:ExistingObjectTag/Class": "secret"}),
          denial(["ListBucket"], "data", Null={"s3:prefix": "true"}), denial(["PutObjectAcl", "PutObjectTagging"], "data/*"))
    team.must("PUT", "/s3/data/shards/a.tar", GUARDED, [("x-amz-tagging", "class=secret")])
    team.must("PUT", "/s3/data/shards/b.tar", PLAIN, [("x-amz-tagging", "class=open")])
    eve, of = team.s3("eve"), {"Bucket": "data"}
    assert refusal(eve.get_object, **of, Key="shards/a.tar") == refusal(eve.list_objects_v2, **of) == "AccessDenied"
    assert refusal(eve.put_object, **of, Key="x", ACL="bucket-owner-full-control") == "AccessDenied"
    assert refusal(eve.copy_object, **of, Key="x", CopySource="own/public.tar") == "AccessDenied"
    assert refusal(eve.copy_object, **of, Key="x", CopySource="own/public.tar", TaggingDirective="REPLACE") is None
    members = team.ask("eve", "GET", "/v1/buckets/data", {"action": "list", "value": {"prefix": "shards/", "flags": "8"}}).body
    assert b"plain.txt" in members and MARK not in members
    # An object that grows keeps its tags, which is no change of them.
    assert team.ask("eve", "PUT", "/v1/objects/data/shards/b.tar?archpath=more", b"x", [("ais-pine", "1")]).status == 200


def test_no_rename_and_no_rule_takes_guarded_objects_from_their_names(team):
    enact(team, "data", denial(["DeleteObject"], "data/kept/*"))
    assert team.ask("eve", "POST", "/v1/buckets/data?provider=ais&bck_to=ais%2F%40%23%2Fmoved%2F", {"action": "move-bck"}).status == 403
    enact(team, "data", denial(["DeleteObject"], "data/kept/*"), denial(["PutLifecycleConfiguration"], "data") | {"Effect": "Allow"})
    for prefix, expected in (("", "AccessDenied"), ("kept/old/", "AccessDenied"), ("scratch/", None)):
        rules = {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": prefix}, "Expiration": {"Days": 1}}]}
        assert refusal(team.s3("eve").put_bucket_lifecycle_configuration, Bucket="data", LifecycleConfiguration=rules) == expected


def test_a_failed_flush_tells_a_caller_who_may_not_read_no_checksum(team):
    team.add("agent", "--allow", "list,write=ais://own")
    team.must("PUT", "/s3/own/result", b"positive")
    handle = team.ask("agent", "PUT", "/v1/objects/own/result?append_type=append", b"!").header("ais-append-handle")
    flushed = team.ask("agent", "PUT", f"/v1/objects/own/result?append_type=flush&append_handle={urllib.parse.quote(handle)}", b"",
                       [("ais-checksum-type", "sha256"), ("ais-checksum-value", "1" * 64)])
    assert flushed.status == 400 and hashlib.sha256(b"positive!").hexdigest().encode() not in flushed.body


def test_a_policy_costs_other_requests_none_of_their_limits(team):
    enact(team, "data", denial(["GetObject"], "data/*", StringLike={"aws:Referer": "*crawler*"}))
    tags = urllib.parse.urlencode({f"{n}" + "界" * 127: "界" * 256 for n in range(6)})
    for node in (0, 1):
        team.must("PUT", "/s3/own/long", b"x", [("x-amz-tagging", tags)], node=node)
        team.must("GET", "/v1/objects/own/long", None, [("Referer", "r" * 6500)], node=node)


def test_a_protection_without_effect_is_refused_or_named(team):
    def set_policy(bucket, *statements):
        return team.run("bucket", "policy", "set", bucket, json.dumps({"Statement": statements}))

    refused = set_policy("ais://data", denial(["DeleteObject"], "data"))
    assert refused.returncode == 1 and "arn:aws:s3:::data/*" in refused.stderr
    warned = set_policy("ais://data", denial(["DeleteObject"], "data/*") | {"Principal": {"AWS": "Eve"}})
    assert warned.returncode == 0 and '"Eve", who is no user' in warned.stderr
    until("the page names it", lambda: "who is no user" in team.run("top", "--json").stdout)
    assert set_policy("ais://data", denial(["DeleteObject"], "data/*")).stderr == ""
    rules = json.dumps([{"AllowedOrigins": ["https://site.example/"], "AllowedMethods": ["GET"]}])
    assert "matches no site" in team.run("bucket", "cors", "set", "ais://data", rules).stderr
    assert "applies to s3://far" in team.run("bucket", "cors", "set", "ais://front", rules).stderr
    team.weir("create", "ais://empty")
    set_policy("ais://empty", denial(["DeleteObject"], "empty/*"))
    assert "policy of ais://empty would stop applying" in team.run("bucket", "props", "set", "ais://empty", "backend_bck=s3://far").stderr
