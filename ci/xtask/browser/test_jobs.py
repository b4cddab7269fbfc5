"""One confirmation is one job: in the browser, and at the API."""

import json
import uuid

import pytest
from harness.readers import wait_for
from playwright.sync_api import expect


def start(team, user, kind, bucket, node=0, **value):
    provider, name = bucket.split("://")
    message = {"action": f"{kind}-selection", "value": {"id": uuid.uuid4().hex, **value}}
    return team.ask(user, "POST", f"/v1/buckets/{name}?provider={provider}", message, node=node)


def jobs(team, user="root", include=""):
    return {job["id"]: job for job in json.loads(team.ask(user, "GET", f"/v1/jobs?include={include}").body)["jobs"]}


def outcome(team, started):
    assert started.status == 200, started
    id_ = started.body.decode()
    wait_for(lambda: jobs(team, include=id_)[id_]["ended"])
    job = jobs(team, include=id_)[id_]
    return job["state"], job["objects"], job["message"]


def keys(team, bucket):
    return [entry["Key"] for entry in team.s3("root").list_objects_v2(Bucket=bucket).get("Contents", [])]


def delete_all(console):
    console.page.get_by_label("Select all on this page").check()
    console.click("Delete")
    console.confirm("Delete", {"Type “delete” to confirm": "delete"})


def test_a_reload_ends_no_job_and_a_retry_starts_no_second(log_in, team, origin):
    for name in ("fay/top", "other", *(f"fay/{n:02}/a" for n in range(40))):
        origin.make("forty", name, 1 << 10)
    team.add("fay", "--read", "s3://forty/fay/", "--write", "s3://forty/fay/")
    console = log_in("fay")
    sent = console.lose_response(lambda request: request.method == "POST")
    console.page.get_by_label("Select all on this page").check()
    console.click("Prefetch", console.page.get_by_role("region", name="Objects"))
    origin.set(hold=1)
    try:
        console.confirm("Prefetch")
        console.page.reload()
        expect(console.row("Prefetch s3://forty/fay/00/ and 40 more")).to_contain_text("running")
        console.follow("Buckets")
    finally:
        origin.set(hold=0)
    console.expect_notice("Prefetch done: 41 objects")
    assert (len(sent), len(jobs(team, "fay"))) == (2, 1)
    console.follow("s3://forty/fay/")
    delete_all(console)
    console.page.reload()
    console.follow("Jobs")
    expect(console.row("Deletion s3://forty/fay/00/ and 40 more")).to_contain_text("done")
    expect(console.row("Deletion")).to_contain_text("41 objects")
    console.check("jobs")
    assert keys(team, "forty") == ["other"]


def test_a_deletion_names_the_object_that_the_origin_kept(log_in, origin):
    for name in ("a/1", "b/1.locked", "b/2"):
        origin.make("locks", name)
    console = log_in("root", "folder/s3://locks")
    delete_all(console)
    console.expect_names(["b/"])
    console.check("failed-job", "narrow")
    console.expect_notice('Deletion failed after 2 objects: left out 1 input: "b/1.locked"')


def test_a_throttled_user_deletes_all_that_it_selected(log_in, team):
    team.create("throttled")
    for name in ("d/a", *range(59)):
        team.must("PUT", f"/s3/throttled/gus/{name}", b"")
    team.add("gus", "--read", "ais://throttled/gus/", "--write", "ais://throttled/gus/")
    team.weir("rate", "set", "gus", "--requests", "3")
    console = log_in("gus")
    delete_all(console)
    console.expect_notice("Deletion done: 60 objects.")
    expect(console.main).to_contain_text("Nothing is here.")
    team.weir("rate", "rm", "gus")


@pytest.mark.parametrize("bucket", ["ais://odd", "ais://odd-protected", "s3://odd-remote"])
def test_a_job_takes_exactly_the_selected_keys(team, origin, bucket):
    name, s3 = bucket.partition("://")[2], team.s3("root")
    if bucket.startswith("s3"):
        origin.make(name)
    else:
        props = {"ec": {"enabled": True, "parity_slices": 1, "objsize_limit": -1}} if "protected" in name else None
        team.must("POST", f"/v1/buckets/{name}", {"action": "create-bck", "value": props})
    prefixes, kept = ["*/", "r{1..2}/", "line\nbreak/", "ü %2F/", "d/", "d/e/", "x//"], ["ab", "d", "r1/x", "x/y"]
    for key in ("a", "b", *kept, *prefixes, *(f"{prefix}x" for prefix in prefixes)):
        s3.put_object(Bucket=name, Key=key, Body=b"")
    started = start(team, "root", "delete", bucket, objnames=["a", "a", "d/x"], prefixes=[*prefixes, "absent/"])
    assert outcome(team, started) == ("done", 15, None)
    assert outcome(team, start(team, "root", "delete", bucket, objnames=["b"])) == ("done", 1, None)
    assert keys(team, name) == kept


def test_a_selection_is_refused_as_a_whole(team):
    team.create("guarded")
    team.add("hal", "--write", "ais://guarded/hal/")
    for name in ("hal/a/kept/1", "hal/a/k", "hal/b/1"):
        team.must("PUT", f"/s3/guarded/{name}", b"")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::guarded/hal/a/kept/*"}
    team.must("PUT", "/v1/documents/guarded/policy", {"Version": "2012-10-17", "Statement": [deny]})
    many = [f"hal/{n:0200}" for n in range(1001)]
    for value, status, words in (({"prefixes": ["hal/b/", "hal/a/"]}, 403, "hal/a/"), ({"prefixes": ["hal/b/", "hal"]}, 403, ""),
                                 ({"prefixes": ["hal/b/"], "objnames": ["hal/a/kept/1"]}, 403, "kept/1"), ({"prefixes": [""]}, 403, ""),
                                 ({}, 400, "got 0"), ({"template": "hal/"}, 400, "template"), ({"objnames": many}, 400, "1 to 1000")):
        refused = start(team, "hal", "delete", "ais://guarded", **value)
        assert refused.status == status and words in refused.body.decode(), refused
    assert start(team, "hal", "evict", "ais://guarded", prefixes=["hal/b/"]).status == 400
    assert start(team, None, "delete", "ais://guarded", prefixes=["hal/b/"]).status == 401
    assert len(keys(team, "guarded")) == 3
    assert outcome(team, start(team, "hal", "delete", "ais://guarded", objnames=["hal/a/k", *many[2:]])) == ("done", 1, None)


def test_a_late_retry_at_another_node_finds_the_outcome_and_deletes_nothing(team):
    team.create("retried")
    first = start(team, "root", "delete", "ais://retried", id="same", objnames=["a"])
    outcome(team, first)
    team.must("PUT", "/s3/retried/a", b"")
    for other in [start(team, "root", "delete", "ais://retried", objnames=["b"]) for _ in range(20)]:
        outcome(team, other)
    again = start(team, "root", "delete", "ais://retried", node=1, id="same", objnames=["a"])
    assert (again.body, outcome(team, again), keys(team, "retried")) == (first.body, ("done", 0, None), ["a"])
    assert first.body.decode() not in jobs(team) | jobs(team, "ann", first.body.decode())


def test_a_job_reports_missing_keys_and_stops_with_its_permission(team, origin):
    for name in ("a/1", "b/1"):
        origin.make("revoked", name, 256 << 10)
    team.add("ida", "--read", "s3://revoked/a/", "--read", "s3://revoked/b/")
    state, _, message = outcome(team, start(team, "ida", "prefetch", "s3://revoked", objnames=[f"a/absent{n}" for n in range(9)]))
    assert state == "failed" and "left out 9 inputs" in message
    origin.set(hold=1)
    try:
        started = start(team, "ida", "prefetch", "s3://revoked", prefixes=["a/", "b/"])
        team.weir("user", "set", "ida", "--read", "s3://revoked/a/")
        wait_for(lambda: any(f"stopped job {started.body.decode()}" in node.log() for node in team.nodes))
    finally:
        origin.set(hold=0)
    assert outcome(team, started)[0] == "stopped"


def test_pending_objects_survive_an_eviction_and_not_a_deletion(team, origin):
    origin.make("unsent", "a/old", 10)
    team.weir("cache", "set", "s3://unsent", "--write-back")
    selection, body = {"prefixes": ["a/", "b/"], "objnames": ["c"]}, b"x" * 1000
    # At one byte a second, the uploads outlast the test.
    origin.set(total=1)
    try:
        for name in ("a/new", "b/new", "c"):
            team.must("PUT", f"/s3/unsent/{name}", body)
        assert outcome(team, start(team, "root", "evict", "s3://unsent", **selection))[0] == "done"
        assert [team.must("GET", f"/s3/unsent/{name}").body for name in ("a/new", "c")] == [body, body]
        assert outcome(team, start(team, "root", "delete", "s3://unsent", **selection)) == ("done", 4, None)
        assert keys(team, "unsent") == []
    finally:
        team.weir("flush", "s3://unsent", "--discard", "--force")
        origin.set(total=0)
