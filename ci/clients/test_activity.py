"""`weir top`, `weir trace` and `weir usage` gather the requests of all nodes, and name the nodes that they lack."""

import concurrent.futures
import contextlib
import json
import os
import shlex
import signal
import subprocess
import urllib.parse

import pytest
from harness import guide
from harness.authority import Authority
from harness.losses import until
from harness.nginx import nginx
from harness.node import binary
from harness.origin import Origin
from harness.team import TOKEN_KEY, Team


@pytest.fixture(scope="module")
def origin():
    origin = Origin()
    origin.make("data", "train/", 1000, count=12)
    yield origin
    origin.stop()


@pytest.fixture(scope="module")
def team(assemble, origin):
    return Team(assemble("activity", hosts=3, mountpaths=1, tokens=True, token_key=TOKEN_KEY, origins=[origin.url]).nodes)


def shown(team, *words, node=0):
    return json.loads(team.weir(*words, "--json", WEIR_ENDPOINT=team.nodes[node].url))


@contextlib.contextmanager
def tracing(team, *words, **variables):
    """Yields a list that gets the trace's lines at the end."""
    variables, lines = {**os.environ, "WEIR_ENDPOINT": team.url, "WEIR_TOKEN": team.tokens["root"], **variables}, []
    command = [binary(), "trace", "--duration", "60s", *words]
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as trace:
        assert "tracing on 3 of 3" in trace.stderr.readline()
        yield lines
        lines += trace.stdout.read().splitlines()
    assert trace.returncode == 0


def test_each_gateway_has_the_clients_own_counts(team):
    team.add("ann", "--read", "s3://data")
    team.weir("cache", "set", "s3://data/train/", "--immutable")
    assert shown(team, "key", "ls", "ann")[0]["last_used"] is None
    for client in [team.s3("ann", node) for node in range(3)]:
        for number in range(12):
            client.get_object(Bucket="data", Key=f"train/{number:08}")["Body"].read()
    for node, words in (0, ["top", "--by", "user"]), (1, ["usage"]), (2, ["usage"]):
        [ann] = [row for row in shown(team, *words, node=node)["users"] if row["name"] == "ann"]
        assert (ann["requests"], ann["sent_bytes"], ann["hits"] + ann["misses"]) == (36, 36_000, 36)
        assert ann["hit_bytes"] == ann["hits"] * 1000 > 0
    assert shown(team, "usage", "--ago", "2")["days"] == []
    assert shown(team, "key", "ls", "ann")[0]["last_used"]


def test_a_throttled_user_is_a_problem(team):
    team.add("bo", "--read", "s3://data")
    team.weir("rate", "set", "bo", "--requests", "1")
    until("the limit holds", lambda: team.ask("bo", "GET", "/s3/data/train/00000000", node=2).status == 503)
    until("the problem", lambda: 'WARNING: User "bo" is throttled' in team.weir("top"))
    until("the demand", lambda: team.ask("bo", "HEAD", "/s3/data", node=2) and shown(team, "rate", "ls")[0]["demand"])


def test_a_batch_that_waits_for_a_rate_limit_is_a_problem(team):
    team.add("ed", "--read", "s3://data")
    team.weir("rate", "set", "ed", "--requests", "12")
    items = [{"objname": f"train/{number:08}"} for number in [0] * 24]
    assert team.ask("ed", "GET", "/v1/ml/moss/data?provider=aws", {"in": items, "strm": True}).status == 200
    until("the problem", lambda: '"ed" is throttled' in team.weir("top"), 20)


def test_a_trace_has_the_selected_requests_as_text(team):
    key = "odd/\x1b[2J\x9b\u202e"
    team.weir("create", "ais://own")
    with tracing(team, "ais://own/odd/", "-n", "3") as text, tracing(team, "--op", "put", "-n", "6", "--json") as lines:
        for node in range(3):
            for name in "other", key:
                team.must("PUT", f"/s3/own/{urllib.parse.quote(name)}", b"x", node=node)
    assert len(text) == 4 and all("ais://own/odd/" in line for line in text[1:])
    assert all(line.isascii() and line.isprintable() for line in text + lines)
    assert len({record["node"] for record in map(json.loads, lines) if record["key"] == key}) == 3


def test_a_trace_through_a_load_balancer_has_each_request_once(team, tmp_path):
    authority, keys = Authority(tmp_path), [f"train/{number:08}" for number in range(12)]
    with (nginx(tmp_path / "nginx", [node.url for node in team.nodes], authority) as proxy,
          tracing(team, "s3://data/train/", "-n", "12", "--json", WEIR_ENDPOINT=proxy.url, **authority.environment()) as lines):
        for number, key in enumerate(keys):
            team.must("GET", f"/s3/data/{key}", node=number % 3)
    assert sorted(json.loads(line)["key"] for line in lines) == keys


def test_users_and_wrong_questions_are_refused(team):
    team.add("cy", "--write", "s3://data")
    team.add("di", "--read", "*")
    for user, words in ("cy", ["usage"]), ("cy", ["top", "--by", "client"]), ("di", ["trace", "-n", "0"]):
        assert team.run(*words, WEIR_TOKEN=team.tokens[user]).returncode == 1
    for target in "?rows=0", "/days?days=101", "/days?days=2&ago=99", "/days?days=-1":
        assert team.ask("root", "GET", f"/v1/activity{target}").status == 400
    assert "nowhere" in team.run("trace", "--node", "nowhere").stderr


def test_the_guides_commands_run(team):
    for block in guide.examples_of("test_activity"):
        for line in block.text.replace("10s", "1s").splitlines():
            team.weir(*shlex.split(line, comments=True)[1:])


def test_a_failing_origin_is_named_with_its_host(team, origin):
    origin.make("data", "late", 1)
    problem = f"Origin {origin.url} fails requests from 127.0.0.1: 500"
    origin.set(fail=500)
    assert team.ask("root", "GET", "/s3/data/late").status == 503
    until("the problem", lambda: problem in team.weir("top"))
    origin.set(fail=0)
    team.must("GET", "/s3/data/late")
    until("the problem is gone", lambda: problem not in team.weir("top"))


def test_a_slow_origin_is_a_problem(team, origin):
    origin.make("far", "set/", 1000, count=15)
    team.must("HEAD", "/s3/far")
    origin.set(far_ms=900)
    with concurrent.futures.ThreadPoolExecutor(15) as pool:
        list(pool.map(lambda number: team.must("GET", f"/s3/far/set/{number:08}"), range(15)))
    origin.set(far_ms=0)
    until("the problem", lambda: "WARNING: Slow origin of s3://far" in team.weir("top"))


def test_a_stopped_copy_is_reported(team, origin):
    origin.make("held", "a", 1000)
    origin.set(hold=1)
    job = shown(team, "cp", "s3://held", "ais://copy", "--all", "--no-wait")["job"]
    stopped = [shown(team, "job", "stop", "copy-bck", "--bucket", bucket)["stopped"] for bucket in ("ais://copy", "s3://held")]
    origin.set(hold=0)
    assert stopped == [[], [job]]


def test_a_hanging_node_is_named(team):
    nodes = shown(team, "top")["nodes"]
    leader = next(node["address"] for node in nodes if node["leads"])
    hanging = next(node for node in team.nodes[1:] if node.url != leader)
    target = next(node["id"] for node in nodes if (node["address"], node["role"]) == (hanging.url, "target"))
    hanging.process.send_signal(signal.SIGSTOP)
    try:
        for words in ["top", "--by", "user"], ["usage"], ["trace", "-n", "0"], ["key", "ls"]:
            done = team.run(*words)
            assert done.returncode == 0 and f"no report from {target} on " in done.stdout + done.stderr, done
    finally:
        hanging.process.send_signal(signal.SIGCONT)
