"""Every view of three hosts has the client's own counts, each failure has its cause, and the dashboard tells the truth.

The tests share a site, and run in their order.
"""

import collections
import contextlib
import http.client
import json
import socket
import subprocess

import botocore.exceptions
import pytest
from faults import PUBLIC, run, site
from harness.losses import until
from harness.node import binary
from harness.prometheus import DEPLOY, Prometheus
from problem_rows import must, origin_with

PANELS = [panel for panel in json.loads((DEPLOY / "grafana.json").read_text())["panels"] if panel["type"] != "row"]
SIZE = 10_000


@pytest.fixture(scope="module")
def at(tmp_path_factory):
    with site(tmp_path_factory.mktemp("figures")) as at:
        first, *_ = at.start_weir()
        first.weir("user", "add", "watcher", "--monitor")
        at.monitor = token_of(at, "--user", "watcher")
        at.prometheus = Prometheus(at.undo, at.memory / "prometheus", [f"{host.address}:{PUBLIC}" for host in at.hosts], at.ca, at.monitor)
        at.origin.make("remote", "set/", SIZE, count=9)
        yield at


def token_of(at, *words):
    return run(binary(), "token", "--dir", at.hosts[0].state.path / "weir", *words)


@contextlib.contextmanager
def acting_with(at, token):
    own, at.token = at.token, token
    try:
        yield
    finally:
        at.token = own


def shown(host, *words):
    return json.loads(host.weir(*words, "--json"))


def status_of(call, **arguments):
    """Makes a call of boto3, and reads its body. No response may have the header with which nodes report costs to each other."""
    try:
        answer = call(**arguments)
    except botocore.exceptions.ClientError as error:
        answer = error.response
    if "Body" in answer:
        answer["Body"].read()
    assert "weir-costs" not in answer["ResponseMetadata"]["HTTPHeaders"]
    return answer["ResponseMetadata"]["HTTPStatusCode"]


def until_equal(what, expected, found):
    """Like `until`, but a failure shows the last value."""
    last = [None]

    def is_equal():
        last[0] = found()
        return last[0] == expected

    try:
        until(what, is_equal, 90)
    except AssertionError as error:
        error.add_note(f"expected {expected}, got {last[0]}")
        raise


def work(at):
    """Each call goes to each host, so that two of three are relayed. Returns the client's own counts."""
    own = collections.Counter()

    def call(method, status=200, sent=0, received=0, **arguments):
        assert status_of(getattr(client, method), **arguments) == status
        own.update({"requests": 1, "errors": status not in (200, 404), "sent_bytes": sent, "received_bytes": received, method: 1})

    for host in at.hosts:
        client = host.s3(retries=False)
        for bucket in "plain", "remote":
            for key in "abc":
                call("put_object", received=SIZE, Bucket=bucket, Key=key, Body=bytes(SIZE))
                call("get_object", sent=SIZE, Bucket=bucket, Key=key)
                call("head_object", Bucket=bucket, Key=key)
            call("get_object", 404, Bucket=bucket, Key="absent")
            call("get_object", 416, Bucket=bucket, Key="a", Range=f"bytes={SIZE}-")
        for number in range(9):
            call("get_object", sent=SIZE, Bucket="remote", Key=f"set/{number:08}")
    name = {"Bucket": "plain", "Key": "parts"}
    name["UploadId"] = at.hosts[0].s3(retries=False).create_multipart_upload(**name)["UploadId"]
    sizes = {1: 5 << 20, 2: SIZE}
    parts = [{"PartNumber": n, "ETag": client.upload_part(**name, PartNumber=n, Body=bytes(size))["ETag"]} for n, size in sizes.items()]
    call("complete_multipart_upload", **name, MultipartUpload={"Parts": parts})
    own.update(requests=3, received_bytes=sum(sizes.values()))
    return own


def test_every_view_has_the_clients_own_counts(at):
    first, own = at.hosts[0], work(at)
    totals = {name: own[name] for name in ("requests", "errors", "sent_bytes", "received_bytes")}
    [user] = [key["user"] for key in shown(first, "key", "ls")]

    def row(rows, name=user):
        return next((row for row in rows if row["name"] == name), collections.Counter())

    views = {"weir top": lambda: first.top()["activity"], "/v1/activity": lambda: json.loads(at.hosts[1].ask("GET", "/v1/activity").body),
             "weir usage": lambda: shown(at.hosts[2], "usage")}
    for what, view in views.items():
        until_equal(what, totals, lambda view=view: {name: row(view()["users"])[name] for name in totals})
    by_bucket = row(shown(first, "top", "--by", "bucket")["buckets"], "s3://remote")

    def scraped(series):
        return sum(at.prometheus.values(series))

    until_equal("weir_user_*", totals, lambda: {name: scraped(f'weir_user_{name}_total{{user="{user}"}}') for name in totals})
    expected = {'requests_total{op=~"get|cold_get"}': own["get_object"], 'requests_total{op="put"}': own["put_object"],
                'requests_total{op="head"}': own["head_object"], 'requests_total{op="multipart"}': 4}
    until_equal("weir_client_*", expected, lambda: {name: scraped(f"weir_client_{name}") for name in expected})
    # These two include the XML of errors and of the completion, which is less than any object.
    assert [0 <= scraped(f"weir_client_{name}_total") - own[name] < SIZE for name in ("sent_bytes", "received_bytes")] == [True] * 2

    [cache] = shown(first, "cache")["buckets"]
    hits = {"hit_bytes": (9 + 18) * SIZE, "missed_bytes": 9 * SIZE}
    assert {name: cache[name] for name in hits} == {name: by_bucket[name] for name in hits} == hits
    until_equal("weir_cache_*", hits, lambda: {name: scraped(f"weir_cache_{name}_total") for name in hits})
    for words in ["cache"], ["top", "--by", "bucket"]:
        lines = first.weir(*words).splitlines()
        assert any("s3://remote" in line and "75" in line.replace("%", " ").replace(".", " ").split() for line in lines)

    expected = {"gets": own["get_object"], "puts": own["put_object"] + 2, "errors": own["errors"], "get_bytes": own["sent_bytes"],
                "put_bytes": own["received_bytes"], **hits}

    def history():
        top = first.top()
        series = top["history"]
        for name in "gets", "puts", "get_bytes", "put_bytes":
            # Each host's rate is rounded down.
            rows = sum(node[f"{name}_per_second"] for node in top["nodes"])
            assert 0 <= sum(series[name][-1:]) / series["step_seconds"] - rows < len(at.hosts), top
        return {name: sum(series[name]) for name in expected}

    until_equal("the history", expected, history)


def test_each_failed_request_has_its_error_and_cause(at):
    near, owner, _ = at.hosts
    client, relayed, own = near.s3(retries=False), owner.owned_key("plain", "relayed-"), near.owned_key("plain", "own-")
    denied, cut = owner.owned_key("remote", "denied-"), owner.owned_key("remote", "cut-")
    at.origin.make("remote", denied, SIZE)
    at.origin.make("remote", cut, 4 << 20)
    for key in relayed, own:
        must(near, "PUT", f"/s3/plain/{key}", b"x")
    variables = {"WEIR_ENDPOINT": near.url, "AIS_CLIENT_CA": at.ca, "WEIR_TOKEN": at.token}
    expected = [("get", own), ("get", relayed), ("put", relayed), ("head", relayed), ("list", ""), ("get", own), ("get", denied),
                ("get", cut), ("put", own)]
    command = [binary(), "trace", "--errors", "--json", "--duration", "60s", "-n", str(len(expected))]
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as trace:
        assert "tracing on 3 of 3" in trace.stderr.readline()
        for key in own, relayed:
            assert status_of(client.get_object, Bucket="plain", Key=key, Range="bytes=5-") == 416
        assert status_of(client.put_object, Bucket="plain", Key=relayed, Body=b"x", ContentMD5="A" * 22 + "==") == 400
        with acting_with(at, at.monitor):
            assert near.ask("HEAD", f"/s3/plain/{relayed}").status == 403
            assert near.ask("GET", "/s3/plain?list-type=2").status == 403
            assert near.ask("GET", f"/v1/objects/plain/{own}?provider=ais").status == 403
        with origin_with(at, fail=403):
            assert status_of(client.get_object, Bucket="remote", Key=denied) == 503
        at.origin.set(cut_after=1 << 20)
        with pytest.raises(botocore.exceptions.BotoCoreError):
            body = client.get_object(Bucket="remote", Key=cut)["Body"]
            at.origin.set(fail=403)
            body.read()
        at.origin.set(cut_after=-1, fail=0)
        with contextlib.closing(http.client.HTTPSConnection(near.address, PUBLIC, context=at.tls)) as upload:
            upload.request("PUT", f"/s3/plain/{own}", b"half", {"Authorization": f"Bearer {at.token}", "Content-Length": "8"})
            upload.sock.shutdown(socket.SHUT_WR)
            records = [json.loads(line) for line in trace.stdout]
    print(*records, sep="\n")
    assert sorted((record["op"], record["key"]) for record in records) == sorted(expected)
    assert [record for record in records if not (record.get("error") and record.get("cause"))] == []
    [refusal] = [record for record in records if record["key"] == denied]
    assert "origin" in refusal["cause"] and "403" in refusal["cause"]


def test_a_monitor_sees_no_users_and_no_keys(at):
    first, client = at.hosts[0], at.hosts[0].s3(retries=False)
    [user] = [key["user"] for key in shown(first, "key", "ls")]
    at.origin.make("remote", "private/", SIZE, count=20)
    with origin_with(at, fail=403):
        assert {status_of(client.get_object, Bucket="remote", Key=f"private/{number:08}") for number in range(20)} == {503}
    until("an administrator sees a key", lambda: "private/" in json.dumps(first.top()["problems"]))
    with acting_with(at, at.monitor):
        live = first.top()
        assert "request_errors" in [problem["kind"] for problem in live["problems"]]
        assert "private/" not in json.dumps(live) + first.ask("GET", "/metrics").body.decode()
        assert f'"{user}"' not in json.dumps(live)
        assert [first.ask("GET", target).status for target in ("/s3/plain/a", "/s3/remote?list-type=2", "/v1/activity")] == [403] * 3


def test_every_query_of_the_dashboard_has_data(at):
    first = at.hosts[0]
    first.weir("cache", "set", "s3://remote/back/", "--write-back")
    must(first, "PUT", "/s3/remote/back/a", b"x")
    # A successful revalidation would end the origin's failure.
    first.weir("cache", "set", "s3://remote/a", "--immutable")
    empty = {target["expr"] for panel in PANELS for target in panel["targets"]}
    at.origin.make("remote", "broken", SIZE)

    def find_empty():
        must(first, "GET", "/s3/remote/a")
        empty.difference_update([query for query in empty if at.prometheus.values(query)])
        return empty

    with origin_with(at, fail=500):
        assert first.ask("GET", "/s3/remote/broken").status == 503
        until_equal("the queries without data", set(), find_empty)
    must(first, "GET", "/s3/remote/broken")
    assert {rule["health"] for rule in at.prometheus.api("rules")["groups"][0]["rules"]} == {"ok"}


def red_tiles(at):
    def is_red(panel):
        steps, values = panel["fieldConfig"]["defaults"]["thresholds"]["steps"], at.prometheus.values(panel["targets"][0]["expr"])
        return any([step["color"] for step in steps if (step["value"] or 0) <= value][-1] == "red" for value in values)

    return {panel["title"] for panel in PANELS if panel["type"] == "stat" and is_red(panel)}


def alert_names(at):
    """Without the alerts about the last minute's requests, which the earlier tests or a busy machine raise."""
    return {alert["alertname"] for alert in at.prometheus.alerts()} - {"WeirErrors", "WeirSlowReads", "WeirDiskBusy", "WeirOriginSlow"}


def test_a_revoked_token_blames_no_host(at):
    token = token_of(at, "--monitor")
    at.prometheus.token_path.write_text(token)
    until_equal("the alerts", set(), lambda: alert_names(at))
    at.hosts[0].weir("token", "revoke", token)
    until("every scrape fails", lambda: at.prometheus.values("sum(up)") == [0])
    until_equal("the alerts", ["WeirScrapeFails"], lambda: [alert["alertname"] for alert in at.prometheus.alerts()])
    at.prometheus.token_path.write_text(at.monitor)
    until_equal("the alerts", set(), lambda: alert_names(at))


def test_a_frozen_host_turns_tiles_red_and_is_one_alert(at):
    until_equal("the red tiles", set(), lambda: red_tiles(at))
    with at.hosts[2].frozen():
        until("the tiles are red", lambda: red_tiles(at) >= {"Critical problems", "Hosts down"})
        until_equal("the alerts", {"WeirDown"}, lambda: alert_names(at))
        assert at.prometheus.values(next(panel for panel in PANELS if panel["title"] == "Hosts up")["targets"][0]["expr"]) == [2]
    until("no tile is red", lambda: not red_tiles(at))
