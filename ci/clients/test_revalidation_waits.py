"""`weir cache` and `weir top` on two hosts before MinIO: how long hits have waited for revalidation, and what to do about it."""

import itertools
import json
import shlex

import pytest
from harness.losses import until
from harness.minio import direct, minio
from harness.runs import waits
from harness.team import TOKEN_KEY, Team

BUCKETS = (f"waits-{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def store(scratch):
    with minio(scratch) as url:
        yield url


@pytest.fixture(scope="module")
def team(assemble, store):
    return Team(assemble("waits", hosts=2, tokens=True, token_key=TOKEN_KEY, origins=[store], mountpaths=1).nodes)


class Bucket:
    def __init__(self, team, store):
        self.team, self.client, self.origin, self.name = team, team.s3("root"), direct(store), next(BUCKETS)
        self.uri = f"s3://{self.name}"
        self.origin.create_bucket(Bucket=self.name)

    def status(self, key):
        answer = self.client.get_object(Bucket=self.name, Key=key)
        answer["Body"].read()
        return answer["ResponseMetadata"]["HTTPHeaders"]["cache-status"]

    def hit(self, *keys):
        """Makes objects, and has one hit wait for each."""
        for key in keys:
            self.origin.put_object(Bucket=self.name, Key=key, Body=b"old")
            until(f"{key} is cached", lambda key=key: self.status(key) == "weir; fwd=stale")

    def waits(self):
        return {uri.removeprefix(self.uri): row for uri, row in waits(self.team.weir("cache", self.uri)).items()}


@pytest.fixture
def bucket(team, store):
    bucket = Bucket(team, store)
    yield bucket
    # The next test's waits are then the only ones.
    team.weir("cache", "set", bucket.uri, "--immutable")


def test_the_command_ends_the_waits_and_the_hint(team, bucket):
    directory = "a 'b' `c`/"
    bucket.hit(*(f"{directory}{number}" for number in range(8)))
    [(hits, command)] = bucket.waits().values()
    assert (hits, shlex.split(command)) == (8, ["weir", "cache", "set", f"{bucket.uri}/{directory}", "--immutable"])
    until("the live page has it", lambda: waits(team.weir("top", "--once")) == {f"{bucket.uri}/{directory}": (8, command)})
    assert json.loads(team.weir("cache", "--json"))["waits"][0]["wait_micros"] > 0
    team.weir(*shlex.split(command)[1:])
    assert (bucket.status(f"{directory}0"), bucket.waits()) == ("weir; hit", {})


def test_a_directory_that_changes_or_has_a_ttl_of_0_gets_no_command(team, bucket):
    team.weir("cache", "set", f"{bucket.uri}/chosen/", "--max-age", "0")
    team.weir("cache", "set", f"{bucket.uri}/partly/b", "--max-age", "0")
    bucket.hit("top", "chosen/a", "partly/a", "replaced/a", "deleted/a", "fixed/a", "escape\x1b/a", "put/a", "removed/a")
    bucket.client.put_object(Bucket=bucket.name, Key="put/a", Body=b"new")
    bucket.client.delete_object(Bucket=bucket.name, Key="removed/a")
    bucket.client.put_object(Bucket=bucket.name, Key="fixed/added", Body=b"new")
    bucket.origin.put_object(Bucket=bucket.name, Key="replaced/a", Body=b"new")
    bucket.origin.delete_object(Bucket=bucket.name, Key="deleted/a")
    assert [team.ask("root", "HEAD", f"/s3/{bucket.name}/{key}/a").status for key in ("replaced", "deleted")] == [200, 404]
    assert {directory: remedy for directory, (_, remedy) in bucket.waits().items()} == {
        "/": "changed", "/replaced/": "changed", "/deleted/": "changed", "/chosen/": None, "/partly/": None, "/escape\\u{1b}/": None,
        "/put/": "changed", "/removed/": "changed", "/fixed/": f"weir cache set {bucket.uri}/fixed/ --immutable"}
    team.weir("cache", "unset", f"{bucket.uri}/chosen/")


def test_many_directories_count_as_their_parent(bucket):
    bucket.hit(*(f"train/class-{number}/a" for number in range(80)))
    assert bucket.waits() == {"/train/": (80, f"weir cache set {bucket.uri}/train/ --immutable")}


def test_a_user_sees_only_the_directories_that_it_may_list(team, bucket):
    bucket.hit("ann/a", "secret/a")
    team.add("ann", "--read", f"{bucket.uri}/ann/")
    team.tokens["watcher"] = team.nodes[0].token("--read-only")
    own = [f"{bucket.uri}/ann/"]
    assert [row["uri"] for row in json.loads(team.ask("ann", "GET", "/v1/cache/waits").body)] == own
    assert [row["uri"] for row in json.loads(team.ask("ann", "GET", "/v1/cache").body)["waits"]] == own
    assert team.ask(None, "GET", "/v1/cache/waits").status == 401
    until("the live page has it", lambda: f"{bucket.uri}/secret/" in team.weir("top", "--json"))
    assert json.loads(team.weir("top", "--json", WEIR_TOKEN=team.tokens["watcher"]))["waits"] == []
