"""The routes that the console adds to the API, without a browser: each answers only within the caller's rights."""

import json

import pytest


def answer(team, user, target):
    got = team.ask(user, "GET", target)
    assert got.status == 200, got
    return json.loads(got.body)


@pytest.mark.parametrize("route", ["caller", "jobs", "rights", "entries", "usage"])
def test_no_route_answers_without_a_credential(team, route):
    assert team.ask(None, "GET", f"/v1/{route}?bucket=ais://home").status == 401


@pytest.mark.parametrize("route", ["entries", "usage"])
def test_names_and_sizes_need_the_right_to_list(team, route):
    prefixes = {"ann/": 200, "ann/a": 200, "ann": 403, "bob/": 403, "": 403}
    assert {prefix: team.ask("ann", "GET", f"/v1/{route}?bucket=ais://home&prefix={prefix}").status for prefix in prefixes} == prefixes
    assert team.ask("ann", "GET", f"/v1/{route}?bucket=ais://absent").status == 403
    assert team.ask("root", "GET", f"/v1/{route}?bucket=ais://absent").status == 404


def test_a_listing_by_post_has_the_rights_of_one_by_get(team):
    for prefix, size, status in (("ann/", 1000, 200), ("ann/", 1001, 400), ("", 1000, 403)):
        message = {"action": "list", "value": {"prefix": prefix, "pagesize": size}}
        assert team.ask("ann", "POST", "/v1/list/home", message).status == status
    assert team.ask("root", "POST", "/v1/list/home", {"action": "destroy-bck"}).status == 400


def test_the_rights_follow_rules_and_policies(team):
    assert answer(team, "ann", "/v1/caller") == {"name": "ann", "groups": [], "may": ["list_buckets", "own_keys"],
                                                 "places": [{"bucket": "ais://home", "prefix": "ann/"}]}
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::home/ann/kept/*"}
    team.must("PUT", "/v1/documents/home/policy", {"Version": "2012-10-17", "Statement": [deny]})
    try:
        for names, may in (("prefix=ann/new/", ["list", "read", "write", "delete"]), ("name=ann/kept/a", ["list", "read", "write"]),
                           ("prefix=bob/", [])):
            assert answer(team, "ann", f"/v1/rights?bucket=ais://home&{names}")["may"] == may
    finally:
        team.must("DELETE", "/v1/documents/home/policy")


def test_a_user_sees_its_own_jobs_alone(team, origin):
    origin.make("shared", "a/1", 10)
    team.add("bob", "--read", "s3://shared")
    order = {"action": "prefetch-listrange", "value": {"template": "a/"}}
    own, other = (team.ask(user, "POST", "/v1/buckets/shared?provider=aws", order).body.decode() for user in ("bob", "root"))
    assert [(job["id"], job["prefix"]) for job in answer(team, "bob", "/v1/jobs")["jobs"]] == [(own, "a/")]
    assert {own, other} <= {job["id"] for job in answer(team, "root", "/v1/jobs")["jobs"]}
    assert answer(team, "ann", "/v1/jobs") == {"jobs": []}
