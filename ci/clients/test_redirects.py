"""Redirects of S3 and hub GETs, their tickets, and the hints for clients that route. test_redirect_clients.py has real clients."""

import itertools
import json
import signal
import urllib.parse

import pytest
from harness import data, direct
from harness.hub import Hub
from harness.losses import until
from harness.node import ORIGIN_KEYS
from harness.wire import once

pytest.importorskip("boto3")
from harness.redirects import counts, redirecting  # noqa: E402
from harness.team import audited  # noqa: E402

CONTENT, NUMBERS = data.content("large", 256 << 10), itertools.count()
FOLLOWER, PART = {"User-Agent": "rclone/1"}, {"Range": "bytes=1-200000"}


@pytest.fixture(scope="module")
def team(scratch, origin):
    hub = Hub()
    with redirecting(scratch, hub, origins=[origin.url], s3_domain="s3.test", environment=ORIGIN_KEYS | {"WEIR_LOG": "weir=debug"}) as team:
        team.hub = hub
        yield team


def get(team, node, path, headers=FOLLOWER, user="root"):
    return once(team.nodes[node].port, "GET", path, None, [("Authorization", f"Bearer {team.tokens[user]}"), *headers.items()])


def follow(answer, headers=FOLLOWER, method="GET", change=("", ""), port=None):
    assert answer.status == 307, answer
    url = urllib.parse.urlsplit(answer.header("location"))
    return once(port or url.port, method, f"{url.path}?{url.query}".replace(*change, 1), None, list(headers.items()))


def smap(team):
    return json.loads(team.must("GET", "/v1/daemon?what=smap").body)


def node_of(team, target):
    return [node.port for node in team.nodes].index(int(smap(team)["tmap"][target]["public_net"]["daemon_port"]))


def owner_of(team, path):
    return node_of(team, team.must("HEAD", path).header("x-amz-id-2"))


def stored(team, content=CONTENT, bucket="data"):
    """The path of a new object, and its owner. `owner - 1` is another node."""
    path = f"/{bucket}/{next(NUMBERS)}"
    team.must("PUT", path, content)
    return path, owner_of(team, path)


def test_a_follower_is_sent_to_the_owner_and_no_log_has_its_ticket(team):
    path, owner = stored(team)
    answer = get(team, owner - 1, path, user="ann")
    assert follow(answer).body == CONTENT and answer.header("location").startswith(team.nodes[owner].url)
    assert len(until("the audit log has the read", lambda: audited(team.nodes, path=path, user="ann"))) == 1
    assert follow(answer, PART).status == 403
    until("it has the refusal", lambda: audited(team.nodes, path=path, status=403))
    logs = str(audited(team.nodes)) + "".join(node.log(1 << 30) for node in team.nodes)
    assert f"GET {path}" in logs and "weir-ticket" not in logs and answer.header("location").split("=")[1][:80] not in logs


def test_a_virtual_hosted_request_is_redirected_in_path_style(team):
    path, owner = stored(team)
    assert follow(get(team, owner - 1, path.removeprefix("/data"), FOLLOWER | {"Host": "data.s3.test"})).body == CONTENT


@pytest.mark.parametrize("headers, status", [
    ({"User-Agent": "curl/8"}, 200), ({"User-Agent": "Boto3/1", "weir-follower": "1"}, 200), ({"X-Forwarded-For": "127.0.0.1"}, 200),
    ({"amz-sdk-request": "attempt=2"}, 200), ({"Range": "bytes=0-65535"}, 206), ({"If-Match": '"other"'}, 412),
])
def test_other_reads_are_relayed(team, headers, status):
    path, owner = stored(team)
    assert get(team, owner - 1, path, FOLLOWER | headers).status == status


def test_redirects_are_off_by_default(cluster):
    port = cluster.nodes[0].port
    assert [once(port, "PUT", *request).status for request in (("/unmoved", b""), ("/unmoved/o", CONTENT))] == [200, 200]
    assert once(port, "GET", "/unmoved/o", None, list(FOLLOWER.items())).body == CONTENT


def test_a_ticket_permits_only_its_read(team):
    (path, owner), (other, _) = stored(team), stored(team)
    answer = get(team, owner - 1, path, FOLLOWER | PART)
    for changed in [{"headers": {}}, {"headers": {"Range": "bytes=0-"}}, {"headers": PART | {"Host": "data.s3.test"}},
                    {"method": "DELETE"}, {"method": "HEAD"}, {"port": team.nodes[owner - 1].port}, {"change": (path, other)},
                    {"change": ("?", "?tagging&")}, {"change": (path, "/v1/users")}, {"change": ("=", "=A")}]:
        assert follow(answer, **{"headers": PART} | changed).status == 403, changed
    assert follow(answer, PART).body == CONTENT[1:200001]


@pytest.mark.parametrize("user", ["removed", "denied"])
def test_a_ticket_ends_with_its_permission(team, user):
    team.add(user, "--read", "ais://data")
    path, owner = stored(team)
    answer = get(team, owner - 1, path, user=user)
    assert follow(answer).body == CONTENT
    if user == "removed":
        team.weir("user", "rm", user)
    else:
        denial = {"Effect": "Deny", "Principal": {"AWS": user}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"}
        team.must("PUT", "/data?policy", {"Statement": [denial]})
    assert follow(answer).status in (400, 403)


@pytest.mark.parametrize("part", [{}, PART], ids=["whole", "blocks"])
def test_only_reads_that_need_no_origin_are_redirected(team, origin, part):
    key, size = f"cold-{len(part)}", 64 << 20 if part else 1 << 20
    origin.make("lake", key, size, seed="large")
    path, asked = f"/lake/{key}", FOLLOWER | part
    other = owner_of(team, path) - 1
    cold = get(team, other, path, asked)
    assert cold.status < 300
    warm = until("the bytes are cached", lambda: (answer := get(team, other, path, asked)).status == 307 and answer)
    assert follow(warm, asked).body == cold.body == get(team, other, path, asked | {"Cache-Control": "no-cache"}).body


def test_the_origin_confirms_a_redirected_read_once(team, origin):
    origin.make("lake", "confirmed", len(CONTENT), seed="large")
    path = "/lake/confirmed"
    other = owner_of(team, path) - 1

    def redirected():
        origin.reset()
        return (answer := get(team, other, path)).status == 307 and answer

    assert follow(until("the bytes are cached", redirected)).body == CONTENT
    assert (origin.counts()["heads"], origin.counts()["get_total"]) == (1, 0)
    origin.make("lake", "confirmed", len(CONTENT), seed="newer")
    assert get(team, other, path).body == data.content("newer", len(CONTENT))


def test_a_file_of_the_hub_is_redirected(team):
    commit = team.hub.add("org/model", {"weights.bin": CONTENT}).branches["main"]
    path, agent = f"/v1/hf/org/model/resolve/{commit}/weights.bin", {"User-Agent": "unknown/None; hf_hub/1.0"}
    answer = until("a redirect", lambda: (answer := get(team, next(NUMBERS) % 3, path, agent)).status == 307 and answer)
    assert follow(answer, agent).body == CONTENT
    assert follow(answer, agent, change=("weights", "other")).status == 403


def test_a_client_learns_that_its_map_is_old(team):
    (path, _), version = stored(team, b"small"), smap(team)["version"]
    # The third read takes the fast path.
    for node, target in itertools.product(range(3), [path] * 3 + [f"/v1/objects{path}", "/data/absent"]):
        answers = [get(team, node, target, {"weir-route": known, "weir-relay": 1}) for known in (0, version)]
        assert [answer.header("weir-map") for answer in answers] == [str(version), None]


@pytest.mark.parametrize("route, headers, first", [("", FOLLOWER, 0), ("", FOLLOWER, 1), ("", {"weir-route": 0}, 0),
                                                   ("/v1/objects", {"weir-route": 0, "weir-relay": "mount"}, 0)])
def test_a_hot_object_comes_from_all_nodes(team, route, headers, first):
    (path, owner), before = stored(team), counts(team, "weir_extra_sent_bytes_total")

    def is_spread():
        answer = get(team, owner - first, route + path, headers)
        if answer.status == 307:
            answer = follow(answer)
        elif answer.status == 421:
            answer = get(team, node_of(team, answer.header("weir-hot")), route + path, {"weir-relay": 1})
        assert answer.body == CONTENT
        after = counts(team, "weir_extra_sent_bytes_total")
        return all(after[node] - before[node] >= 3 * len(CONTENT) for node in (owner - 1, owner - 2))

    assert any(is_spread() for _ in range(60))


def test_a_batch_gets_both_hints(team):
    path, owner = stored(team)
    item = direct.item("data", path.removeprefix("/data/"))
    answers = [team.must("POST", direct.PATH, item, [("weir-route", 0)], node=owner) for _ in range(9)]
    assert all(answer.header("weir-map") for answer in answers)
    assert {owner if (rest := answer.body[32:]) == CONTENT else node_of(team, rest.decode()) for answer in answers} == {0, 1, 2}


@pytest.mark.parametrize("route, names", [("owner", 30), ("follow", 30), ("owner", 1)])
def test_the_load_generator_reaches_the_owners(team, route, names):
    prefix, (key, secret) = f"{route}-{names}/", team.keys["root"]
    team.weir("load", "get", "--api", "s3", "--bucket", "data", "--route", route, "--access-key", key, "--secret-key", secret,
              "--names", str(names), "--name-prefix", prefix, "--size", "128KiB", "--prefill", "--operations", "30", "-c", "1",
              "--order", "sequential", "--verify")

    def reads():
        return [(node, line["path"]) for node in range(3) for line in audited([team.nodes[node]], method="GET", status=200)
                if prefix in line["path"]]

    until("the audit log has all reads", lambda: len(reads()) == 30)
    assert {node for node, _ in reads()} == {0, 1, 2}
    assert names == 1 or all(node == owner_of(team, path) for node, path in reads())


@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL], ids=["frozen", "killed"])
def test_no_client_is_sent_to_a_node_that_has_just_failed(team, origin, fault):
    origin.make("lake")
    until("all nodes serve", lambda: all(team.ask("root", "HEAD", f"/data/absent-{n}").status == 404 for n in range(30)))
    far, victim = stored(team, bucket="lake")
    hot, owner = next(each for each in iter(lambda: stored(team), None) if each[1] != victim)
    first = 3 - victim - owner
    for path in (far, hot):
        until("a redirect", lambda path=path: get(team, first, path).header("location", "").startswith(team.nodes[victim].url))
    team.nodes[victim].process.send_signal(fault)
    try:
        for path in [hot] * 4 + [far]:
            answer = get(team, first, path)
            assert not answer.header("location", "").startswith(team.nodes[victim].url)
            assert (follow(answer) if answer.status == 307 else answer).body == CONTENT
    finally:
        team.nodes[victim].process.send_signal(signal.SIGCONT)
