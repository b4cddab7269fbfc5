"""A real fault raises each kind of problem. Prometheus fires its alert, `weir top` lists it, and both end with the cause.

problem_rows.py has the faults. The scenes of the selected kinds run side by side. `-s` shows what `weir top` says in each fault.
"""

import concurrent.futures
import contextlib
import http.client
import re
import subprocess
from unittest import mock

import pytest
from faults import PUBLIC, background, run, site
from harness.losses import until
from harness.node import binary
from harness.prometheus import DEPLOY, RULES, Prometheus, find
from harness.team import refusal
from problem_rows import ROWS, crowded_disk, must, protected_hosts, restart

ALERTS = {kind: name for name, kind in re.findall(r'alert: (\w+)\s+expr: weir:problems\{kind="(\w+)"\}', RULES)}
SHORT = ["disk_out", "disk_nearly_full", "disk_full"]
# Other tests can slow down the hosts.
OF_LOAD = {"disk_slow", "slow_requests", "origin_slow", "request_errors"}


class Scene:
    def __init__(self, at, build):
        build(at)
        self.at, self.first = at, at.hosts[0]
        state = self.first.disk.path / "alone/state" if build.__name__ == "upgraded_host" else self.first.state.path / "weir"
        token, targets = run(binary(), "token", "--dir", state, "--monitor"), [f"{host.address}:{PUBLIC}" for host in at.hosts]
        self.prometheus = Prometheus(at.undo, at.memory / "prometheus", targets, at.ca, token)

    def listed(self):
        """The problems of `weir top`, or None if the host does not answer."""
        try:
            return self.first.top()["problems"]
        except AssertionError:
            return None

    def see(self, kind):
        row = ROWS[kind]
        host = {} if row.host is None else {"host": self.at.hosts[row.host].address}
        labels = {"kind": kind, "severity": row.severity, **host}
        alert = {"alertname": ALERTS[kind], "job": "weir", **labels}
        until(f"{alert} fires", lambda: alert in self.prometheus.alerts())

        def listed():
            problems = self.listed() or []
            return problems if any(labels.items() <= each.items() for each in problems) else None

        problems = until(f"weir top has {labels}", listed)
        print(f"\n{kind}:", *("  {severity} {kind}: {problem} -> {action}".format(**each) for each in problems), sep="\n")
        if host:
            assert [host["host"] in each["problem"] for each in problems if labels.items() <= each.items()] == [True], problems

    def see_end(self, is_awaited):
        """Awaits the end of some kinds. A failed scrape would end their alerts too, so Prometheus must have a list."""
        def has_ended():
            if any(is_awaited(alert.get("kind")) for alert in self.prometheus.alerts()):
                return False
            problems = self.listed() if self.prometheus.values("weir_problems_age_seconds < 10") else None
            return problems is not None and not any(is_awaited(each["kind"]) for each in problems)

        until("the problems end", has_ended)

    def play(self, kinds, outcomes):
        for kind in kinds:
            with self.prometheus.explaining():
                with ROWS[kind].fault(self.at):
                    self.see(kind)
                if not ROWS[kind].lingers:
                    self.see_end(lambda other, kind=kind: other not in (None, *OF_LOAD, *ROWS[kind].stays))
                    outcomes[kind].set_result(None)
        lingering = [kind for kind in kinds if ROWS[kind].lingers]
        with self.prometheus.explaining():
            self.see_end(lambda kind: kind in lingering)
        for kind in lingering:
            outcomes[kind].set_result(None)


def perform(base, build, kinds, outcomes):
    """A failure counts for the remaining kinds of the scene too, because it leaves the cluster in an unknown state."""
    try:
        with site(base) as at:
            Scene(at, build).play(kinds, outcomes)
    except BaseException as error:
        unfinished = [kind for kind in kinds if not outcomes[kind].done()]
        for kind in unfinished:
            is_first = kind == unfinished[0] or isinstance(error, pytest.skip.Exception)
            outcomes[kind].set_exception(error if is_first else AssertionError(f"its scene has failed: see {unfinished[0]}"))
        if not unfinished:
            raise


@pytest.fixture(scope="module")
def outcomes(request, tmp_path_factory):
    """A future for each kind that this run tests."""
    items = [item for item in request.session.items if item.originalname == "test_alert_follows_its_cause"]
    chosen = {item.callspec.params["kind"] for item in items if not item.get_closest_marker("skip")}
    outcomes, scenes = {kind: concurrent.futures.Future() for kind in chosen}, {}
    for kind in filter(chosen.__contains__, ROWS):
        scenes.setdefault(ROWS[kind].scene, []).append(kind)
    # Each site patches this switch, and they end in any order.
    with mock.patch("botocore.retries.standard.NEW_RETRIES_ENABLED", True), concurrent.futures.ThreadPoolExecutor(len(scenes)) as pool:
        runs = [pool.submit(perform, tmp_path_factory.mktemp(build.__name__), build, kinds, outcomes) for build, kinds in scenes.items()]
        yield outcomes
    for each in runs:
        each.result()


def test_the_table_has_exactly_the_kinds_of_the_rules():
    subprocess.run([find("promtool"), "check", "rules", DEPLOY / "alerts.yml"], check=True)
    assert sorted(ROWS) == sorted(re.findall(r'kind="(\w+)"', RULES)) == sorted(ALERTS)


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=[] if kind in SHORT else [pytest.mark.big]) for kind in ROWS])
def test_alert_follows_its_cause(outcomes, kind):
    outcomes[kind].result()


@pytest.mark.big
def test_healthy_use_raises_no_problem(tmp_path):
    with site(tmp_path) as at:
        scene, seen = Scene(at, protected_hosts), {}
        first, client = scene.first, scene.first.s3(retries=False)
        at.origin.make("remote", "large/", 8 << 20, count=100)

        def watch(ended):
            while not ended.wait(1):
                seen.update((each["kind"], each["problem"]) for each in first.top()["problems"])

        with crowded_disk(at, 84), background(watch):
            for number in range(100):
                must(first, "GET", f"/s3/remote/large/{number:08}")
            until("the full cache evicts", lambda: first.metric("weir_cache_evicted_objects_total"))
            for number in range(20):
                with contextlib.closing(http.client.HTTPSConnection(first.address, PUBLIC, context=at.tls)) as download:
                    download.request("GET", f"/s3/remote/large/{number:08}", headers={"Authorization": f"Bearer {at.token}"})
                    assert download.getresponse().read(1000)
            for bucket in "plain", "protected", "remote":
                tag = client.put_object(Bucket=bucket, Key="lock", Body=b"x")["ETag"]
                for _ in range(12):
                    assert refusal(client.put_object, Bucket=bucket, Key="lock", Body=b"y", IfNoneMatch="*") == "PreconditionFailed"
                    assert refusal(client.get_object, Bucket=bucket, Key="lock", IfNoneMatch=tag) == "304"
                    assert refusal(client.get_object, Bucket=bucket, Key="absent") == "NoSuchKey"
                    assert refusal(client.head_object, Bucket=bucket, Key="absent") == "404"
            until("the totals have the last request", lambda: first.metric("weir_user_requests_total") >= 100 + 20 + 3 * 49)
            seen.update((each["kind"], each["problem"]) for each in first.top()["problems"])
        print(seen)
        assert {kind: text for kind, text in seen.items() if "slow" not in kind} == {}
        for host in at.hosts:
            host.process.terminate()
            until("the node stops", lambda host=host: host.process.poll() == 0)
            restart(host)
        with scene.prometheus.explaining():
            scene.see_end(lambda kind: "slow" not in (kind or ""))
