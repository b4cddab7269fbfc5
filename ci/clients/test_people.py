"""People with groups, their own keys, and their provider's signing keys, on two hosts. test_guards.py tries their denials."""

import concurrent.futures
import datetime
import http.server
import json
import time
import urllib.parse

import pytest
import tomllib
from harness import guide
from harness.authority import Authority
from harness.losses import until
from harness.wire import once

pytest.importorskip("boto3")
from harness.provider import Provider  # noqa: E402
from harness.team import ROLE, TOKEN_KEY, Team, audited, refusal  # noqa: E402

GROUPS = ["vision", "speech"]


@pytest.fixture(scope="module")
def provider(scratch):
    provider = Provider(Authority(scratch("authority")))
    yield provider
    provider.stop()


@pytest.fixture(scope="module")
def team(assemble, provider, scratch):
    [printed] = tomllib.loads(guide.sections("identity")["OpenID Connect (OIDC)"][0].text)["auth"]["providers"]
    printed["users"].append({"claim": "groups", "is": "/teams/*", "user": "*"})
    (keys := scratch("keys") / "jwks").write_text(json.dumps(provider.documents["/keys"]))
    users = [{"is": "lee", "user": "vision"}, {"claim": "groups", "is": "*", "user": "*"}, {"claim": "roles", "is": "t", "user": "temps"}]
    without_person = provider.entry(issuer=f"{provider.url}/first-match", users=users, jwks_file=keys)
    auth = {"tokens": True, "providers": [printed | provider.entry(), without_person]}
    team = Team(assemble("people", hosts=2, shards=1, auth=auth, audit={"log": "all"}, token_key=TOKEN_KEY).nodes)
    for group in GROUPS:
        team.add(group, "--read", f"ais://{group}")
    for bucket in (*GROUPS, "shared"):
        team.must("PUT", f"/s3/{bucket}", b"")
        team.must("PUT", f"/s3/{bucket}/a", b"a")
    team.provider = provider
    return team


def exchange(team, token):
    return team.sts("root").assume_role_with_web_identity(RoleArn=ROLE, RoleSessionName="notebook", WebIdentityToken=token)


def token_of(team, name, groups=GROUPS, **claims):
    return team.provider.token(sub=f"id of {name}", email=f"{name}@Example.org", email_verified=True, groups=groups, **claims)


def own_key(team, caller, **order):
    answer = team.ask(caller, "POST", "/v1/keys", order)
    assert answer.status == 200, answer
    key = json.loads(answer.body)
    team.sessions[key["id"]] = key["id"], key["secret"], None
    return key


def log_in(team, name, groups=GROUPS):
    """A person's callers: the token, a session, a key made by the session, and a session of that key."""
    team.tokens[name] = token_of(team, name, groups)
    team.keep(f"{name}-session", exchange(team, team.tokens[name]))
    key = own_key(team, f"{name}-session")["id"]
    team.assume(f"{name}-chained", key)
    return [name, f"{name}-session", key, f"{name}-chained"]


def reads(team, callers, bucket="vision"):
    """The statuses of direct, relayed and redirected reads."""
    return {team.ask(caller, "GET", f"{api}/{bucket}/a", node=node).status
            for caller in callers for api in ("/s3", "/v1/objects") for node in (0, 1)}


def test_permissions_are_united(team):
    both, one = log_in(team, "ann"), log_in(team, "bob", ["vision", "ops"])
    assert [reads(team, callers, bucket) for callers in (both, one) for bucket in GROUPS] == [{200}, {200}, {200}, {403}]
    caller = json.loads(team.ask(both[2], "GET", "/v1/caller").body)
    assert (caller["name"], caller["groups"]) == ("ann@example.org", sorted(GROUPS))
    assert [bucket["Name"] for bucket in team.s3(both[1]).list_buckets()["Buckets"]] == sorted(GROUPS)


def test_policies_see_every_name(team):
    callers, read = log_in(team, "cleo"), {"Action": "s3:GetObject", "Resource": "arn:aws:s3:::shared/*"}
    allow = {"Effect": "Allow", "Principal": {"AWS": "vision"}, **read}
    for name in ("speech", "cleo", "cleo@example.org", "stranger"):
        is_named, is_exempt = name != "stranger", name in ("speech", "cleo@example.org")
        for who, is_denied in [({"Principal": {"AWS": name}}, is_named), ({"NotPrincipal": {"AWS": name}}, not is_exempt),
                               ({"Principal": "*", "Condition": {"StringEquals": {"aws:username": name}}}, is_named),
                               ({"Principal": "*", "Condition": {"StringNotEquals": {"aws:username": name}}}, not is_exempt)]:
            team.must("PUT", "/s3/shared?policy", {"Statement": [allow, {"Effect": "Deny", **who, **read}]})
            assert reads(team, callers, "shared") == {403 if is_denied else 200}, who


def test_denials_see_the_providers_spelling_and_groups_that_are_no_users(team):
    team.weir("user", "add", "Uma@Example.org", "--admin")
    callers = log_in(team, "Uma", ["vision", "/teams/guests"])
    assert (reads(team, callers), reads(team, callers, "speech")) == ({200}, {403})
    read = {"Principal": {"AWS": "vision"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::shared/*"}
    for who in [{"Principal": {"AWS": "guests"}}, {"Principal": {"AWS": "Uma@Example.org"}},
                {"Condition": {"StringLike": {"aws:username": "*@Example.org"}}}]:
        team.must("PUT", "/s3/shared?policy", {"Statement": [{"Effect": "Allow", **read}, {"Effect": "Deny", **read, **who}]})
        assert reads(team, callers, "shared") == {403}, who
    team.weir("user", "block", "guests")
    assert reads(team, callers) == {403}


@pytest.mark.parametrize("marker", [{"hasgroups": True}, {"hasgroups": "true"}, {"_claim_names": {"groups": "src1"}}], ids=str)
def test_a_token_whose_groups_were_left_out_is_refused(team, marker):
    with pytest.raises(Exception, match="left the claim groups out"):
        exchange(team, team.provider.token(email="ann@example.org", email_verified=True, **marker))


@pytest.mark.parametrize("name", ["Dan@example.org", "id of dan", "dan", "speech"])
def test_a_block_ends_everything_of_one_person(team, name):
    dan, other = log_in(team, "dan"), log_in(team, "other", ["vision"])
    urls = [team.ask(caller, "GET", "/v1/objects/vision/a", node=node, send=once).header("location") for caller in dan for node in (0, 1)]
    urls.append(team.s3(dan[1]).generate_presigned_url("get_object", {"Bucket": "vision", "Key": "a"}))

    def statuses():
        parts = map(urllib.parse.urlsplit, filter(None, urls))
        return reads(team, dan) | {once(url.port, "GET", f"{url.path}?{url.query}").status for url in parts}

    team.weir("user", "block", name)
    assert (statuses(), reads(team, other)) == ({403}, {200})
    with pytest.raises(Exception, match="AccessDenied.*blocked"):
        exchange(team, token_of(team, "dan", jti="new"))
    assert team.ask("other", "DELETE", f"/v1/blocked/{urllib.parse.quote(name)}").status == 403
    team.weir("user", "unblock", name)
    assert statuses() == {200}


def test_removing_a_user_or_revoking_the_token_ends_all_that_came_from_it(team):
    team.add("eve", "--read", "ais://shared")
    eve, fay = log_in(team, "eve"), log_in(team, "fay")
    team.weir("user", "rm", "eve")
    team.weir("token", "revoke", team.tokens["fay"])
    assert reads(team, eve + fay) <= {400, 401, 403}


def test_revoking_an_expired_token_ends_its_session(team):
    team.tokens["brief"] = token_of(team, "pat", exp=int(time.time()) + 5)
    team.keep("of-brief", exchange(team, team.tokens["brief"]))
    until("the token expires", lambda: team.ask("brief", "GET", "/v1/caller").status == 401)
    assert reads(team, ["of-brief"]) == {200}
    team.weir("token", "revoke", team.tokens["brief"])
    assert reads(team, ["of-brief"]) == {400, 401}


def test_a_person_does_not_become_a_user_by_name_alone(team):
    callers = log_in(team, "gus")
    team.weir("user", "add", "gus@example.org", "--admin")
    assert reads(team, callers) <= {400, 401, 403}


@pytest.mark.parametrize("name", ["hal", "hal@example.org", "hal@Example.org", "HAL@example.ORG"])
def test_the_rate_limit_of_each_name_holds(team, name):
    callers = log_in(team, "hal")
    team.must("PUT", "/v1/rates", {"user": name, "requests": 1})
    for caller in callers:
        until("a refusal", lambda caller=caller: 429 in reads(team, [caller]))
    team.must("PUT", "/v1/rates", {"user": name})


def test_a_misspelled_name_is_refused_or_reported(team):
    assert 'did you mean "vision"' in team.run("rate", "set", "Vision", "--requests", "1").stderr
    for words in ("rate", "set", "vison", "--requests", "1"), ("user", "block", "vison"):
        assert '"vison" is no user' in team.run(*words).stderr
    team.add("Kay@Example.org", "--read", "ais://vision")
    team.weir("rate", "set", "KAY@example.org", "--requests", "1")
    until("a refusal", lambda: 429 in reads(team, ["Kay@Example.org"]))


@pytest.mark.parametrize("groups", ["few", "many", "omitted"])
def test_without_person_a_group_that_is_no_user_is_denied_and_blocked(team, provider, groups):
    claims = {"few": {"groups": ["temps"]}, "many": {"groups": [f"{n:036}" for n in range(200)] + ["temps"]},
              "omitted": {"_claim_names": {"roles": "src1"}}}[groups]
    team.tokens["lee"] = provider.token(iss=f"{provider.url}/first-match", sub="lee", **claims)
    team.keep("lee-session", exchange(team, team.tokens["lee"]))
    callers = ["lee", "lee-session"]
    allow = {"Effect": "Allow", "Principal": {"AWS": "vision"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::shared/*"}
    deny = allow | {"Effect": "Deny"}
    for statements, status in [([allow, deny | {"Principal": {"AWS": "speech"}}], 200),
                               ([allow, deny | {"Principal": {"AWS": "temps"}}], 403),
                               ([allow, deny | {"Condition": {"StringLike": {"aws:username": "temp*"}}}], 403),
                               ([allow | {"Condition": {"StringNotEquals": {"aws:username": "temps"}}}], 403),
                               ([allow | {"Principal": {"AWS": "temps"}}], 403)]:
        team.must("PUT", "/s3/shared?policy", {"Statement": statements})
        assert reads(team, callers, "shared") == {status}, statements
    team.weir("user", "block", "temps")
    assert reads(team, callers) <= {400, 401, 403}
    team.weir("user", "unblock", "temps")
    assert reads(team, callers) == {200}


def test_a_self_service_key_gains_nothing(team):
    _, session, key, chained = log_in(team, "ida")
    narrow = own_key(team, session, days=90, rights=[{"allow": ["admin"], "on": "ais://speech"}])
    assert datetime.datetime.fromisoformat(narrow["ends"]).timestamp() <= time.time() + 3600
    assert [reads(team, [narrow["id"]], bucket) for bucket in GROUPS] == [{403}, {200}]
    assert team.ask(narrow["id"], "PUT", "/s3/speech/b", b"").status == 403
    team.assume("limited", session, {"Effect": "Allow", "Action": "s3:*", "Resource": "*"})
    restricted = own_key(team, "root", user="vision", rights=[{"allow": ["read"], "on": "*"}])["id"]
    for caller in (key, chained, "limited", restricted):
        assert team.ask(caller, "POST", "/v1/keys", {}).status == team.ask(caller, "DELETE", f"/v1/keys/{key}").status == 403
    for request in [("POST", "/v1/keys", {"user": "vision"}), ("POST", "/v1/keys", {"id": "MINE", "secret": "long enough"}),
                    ("POST", f"/v1/keys/{key}", {}), ("DELETE", f"/v1/keys/{restricted}"), ("DELETE", f"/v1/keys/{log_in(team, 'jo')[2]}")]:
        assert team.ask(session, *request).status == 403, request
    assert team.ask("root", "POST", f"/v1/keys/{key}", {}).status == 400
    team.weir("key", "rm", key, WEIR_TOKEN=team.tokens["ida"])
    assert [own["id"] for own in json.loads(team.weir("key", "ls", "--own", "--json", WEIR_TOKEN=team.tokens["ida"]))] == [narrow["id"]]
    detail = {"id": narrow["id"], "user": "ida@example.org", "ends": narrow["ends"]}
    until("the line", lambda: detail in [json.loads(line["detail"]) for line in audited(team.nodes, action="create-key")])


@pytest.mark.parametrize("end", [("rm",), ("rotate", "--keep", "0")], ids=str)
def test_a_self_service_key_ends_with_the_key_that_made_it(team, end):
    parent = own_key(team, "root", user="vision", days=5)
    child = own_key(team, parent["id"], user="vision")
    assert (child["ends"], reads(team, [child["id"]])) == (parent["ends"], {200})
    team.weir("key", *end, parent["id"])
    assert reads(team, [child["id"]]) == {401, 403}


def test_federated_users_source_identities_and_tags(team):
    policy = json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}})
    for more, status in [({}, 403), ({"Policy": policy}, 200)]:
        answer = team.keep("guest", team.sts("vision").get_federation_token(Name="guest", **more))
        assert answer["FederatedUser"]["Arn"].endswith(":federated-user/guest") and reads(team, ["guest"]) == {status}
    team.assume("first", "vision", SourceIdentity="kim", Tags=[{"Key": "table", "Value": "t"}], TransitiveTagKeys=["table"])
    assert team.assume("second", "first")["SourceIdentity"] == "kim" and reads(team, ["second"]) == {200}
    assert refusal(team.sts("second").assume_role, RoleArn=ROLE, RoleSessionName="third", SourceIdentity="lee") == "AccessDenied"
    until("the line", lambda: audited(team.nodes, session="second", source_identity="kim"))


def test_the_largest_token_works_in_sts_and_in_a_header(team, provider):
    team.tokens["large"] = token_of(team, "max", GROUPS + [f"{n:036}" for n in range(360)], iss=provider.url.removeprefix("https://"))
    answer = team.keep("of-large", exchange(team, team.tokens["large"]))
    assert len(team.tokens["large"]) > 19_500 and len(answer["Credentials"]["SessionToken"]) < 400
    assert [answer[name] for name in ("SubjectFromWebIdentityToken", "Audience", "Provider")] == ["id of max", "weir", provider.url]
    assert reads(team, ["large", "of-large"]) == {200}


def test_tokens_of_a_new_key_wait_for_it_and_an_outage_is_named(team, provider):
    team.tokens["old"] = token_of(team, "ann")
    provider.rotate()
    team.tokens["new"], keys = token_of(team, "ann"), provider.documents.pop("/keys")
    asked = f"Action=AssumeRoleWithWebIdentity&WebIdentityToken={team.tokens['new']}".encode()
    assert b"IDPCommunicationError" in team.ask(None, "POST", "/", asked).body
    assert (team.ask("new", "GET", "/s3/vision/a", node=1).status, reads(team, ["old"])) == (503, {200})
    until("the problem", lambda: f"keys of {provider.url}" in team.run("top", "--json").stdout)
    provider.documents |= {"/keys": "/moved", "/moved": keys}
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        assert set(pool.map(lambda _: team.ask("new", "GET", "/s3/vision/a").status, range(20))) == {200}
    assert team.ask("new", "GET", "/v1/hf/api/whoami-v2", node=1).status not in (400, 401, 503)
    assert provider.asked.count("/moved") <= 4


def test_keys_come_from_a_file_or_through_a_proxy(start, provider, tmp_path):
    source = Provider(provider.authority)
    (tmp_path / "jwks").write_text(json.dumps(source.documents["/keys"]))

    class Tunnel(http.server.BaseHTTPRequestHandler):
        def do_CONNECT(self):
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            with source.server.socket.context.wrap_socket(self.connection, server_side=True) as inner:
                source.server.finish_request(inner, self.client_address)

    source.stop()
    with http.server.HTTPServer(("127.0.0.1", 0), Tunnel) as proxy, concurrent.futures.ThreadPoolExecutor(1) as pool:
        pool.submit(proxy.serve_forever)
        ways = [{"jwks_file": tmp_path / "jwks"}, {"jwks_uri": f"{source.url}/keys", "proxy": f"http://127.0.0.1:{proxy.server_port}"}]
        entries = [source.entry(issuer=f"{source.url}/{n}", users=[{"is": "*", "user": "root"}], **way) for n, way in enumerate(ways)]
        try:
            team = Team([start("sources", auth={"tokens": True, "providers": entries, "open": ["health"]})])
            for entry in entries:
                assert exchange(team, source.token(iss=entry["issuer"]))["Provider"] == entry["issuer"]
        finally:
            proxy.shutdown()
