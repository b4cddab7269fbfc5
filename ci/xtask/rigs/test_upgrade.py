"""A cluster of the chart and the program of release 0.6.0 is upgraded, follows its values, and becomes a pure cache.
Each test goes on from the one before."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import kubernetes
import pytest
import release
import yaml
from common import ROOT, s3, wait_for
from kubernetes import get, kubectl
from release import PLACE, UPGRADE, backends, shell, state, weir
from traffic import Traffic, content

__all__ = ["state"]
RELEASED = "0621be4d"
[TRAINER] = release.values()["users"]
PURE = "--set pureCache=true --set-json 'buckets=[]'"
# Only uploads send large packets to the origin.
NO_UPLOADS = "-p tcp --dport 9000 -m length --length 1400: -j REJECT --reject-with tcp-reset"


@pytest.fixture(scope="module")
def origin():
    return release.begin()


@pytest.fixture(scope="module")
def traffic(origin):
    kubernetes.load_weir(RELEASED, binary=os.environ["WEIR_OLD_BIN"])
    shell(f"git -C {ROOT} archive {RELEASED}:docs/deploy/helm/weir --prefix old/ | tar -x")
    values = release.values()
    values["nodeImage"]["tag"] = RELEASED
    values["targetSpec"] = {"mounts": [{"path": "/disks/0", "size": "1Ti", "storageClass": "local"}]}
    values["users"] = [TRAINER | {"write": ["*"]}, {"name": "leaver", "read": ["*"], "secretName": "leaver"}]
    values["cacheRules"] = [{"uri": f"s3://datasets/{prefix}/", "immutable": True} for prefix in ("changing", "dropped", "out")]
    release.install(values, chart="./old")
    weir("user", "add", "by-hand", "--read=*")
    weir("cache", "set", "s3://datasets/by-hand/", "--immutable")
    weir("cache", "set", "s3://datasets/out/", "--write-back")
    return Traffic(release.client())


def change(**values):
    release.save(yaml.safe_load((PLACE / "values.yaml").read_text()) | values)


def rules():
    """The rules by their prefixes, and the prefixes with write-back."""
    [bucket] = json.loads(weir("cache", "s3://datasets", "--json"))["buckets"]
    return {rule.pop("prefix"): rule for rule in bucket["rules"]}, {rule["prefix"] for rule in bucket.get("write_back", [])}


def evict_finish():
    def rolling():
        pods = [pod["metadata"]["name"] for pod in get("pods", "-l", "job-name=weir-finish")["items"]]
        return [pod for pod in pods if "is being replaced" in kubectl("logs", pod, check=None)]

    [pod] = wait_for("a job that replaces pods", rolling)
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    kubectl("create", "--raw", f"/api/v1/namespaces/weir/pods/{pod}/eviction", "-f", "-", given=json.dumps(eviction))


def test_the_upgrade_fails_no_call_although_its_job_is_evicted(traffic):
    change(nodeImage={"tag": "second"}, users=[TRAINER | {"write": ["*"]}],
           cacheRules=[{"uri": "s3://datasets/changing/", "immutable": False}, {"uri": "s3://datasets/out/", "pin": False}])
    with traffic.during("from 0.6.0"), ThreadPoolExecutor() as pool:
        evicted = pool.submit(evict_finish)
        shell(UPGRADE)
        evicted.result()
        wait_for("only targets behind the Service", lambda: backends() == {f"weir-target-{number}" for number in range(3)})
    assert {pod["spec"]["containers"][0]["image"] for pod in get("pods")["items"]} == {"weir:second"}


def test_it_removes_only_what_the_old_chart_made(traffic):
    assert rules() == ({"by-hand/": {"immutable": True}, "out/": {"pin": False}}, {"out/"})
    assert {user["name"] for user in json.loads(weir("user", "ls", "--json"))} == {"trainer", "by-hand"}
    keys = release.secret("leaver")
    with pytest.raises(traffic.client.exceptions.ClientError, match="InvalidAccessKeyId"):
        s3(keys["AWS_ENDPOINT_URL"], keys, PLACE / "ca.crt").list_buckets()


def test_rules_follow_the_values_and_pending_changes_reach_the_origin(traffic, origin):
    change(cacheRules=[{"uri": "s3://datasets/by-hand/live/", "immutable": False},
                       {"uri": "s3://datasets/a/", "cache": False}, {"uri": "s3://datasets/a/b/", "cache": True, "pin": True},
                       {"uri": "s3://datasets/new/", "writeBack": True, "maxPending": "1Gi"}])
    shell(UPGRADE)
    now, write_backs = rules()
    assert (set(now), write_backs) == ({"by-hand/", "by-hand/live/", "a/", "a/b/"}, {"out/", "new/"})
    assert now["by-hand/live/"] == {"max_age": "0s"}
    change(cacheRules=[{"uri": "s3://datasets/a/b/", "pin": True}])
    traffic.put("datasets", "new/first")
    with ThreadPoolExecutor() as pool:
        shell(f"iptables -I INPUT {NO_UPLOADS}")
        try:
            traffic.put("datasets", "new/pending")
            upgrade = pool.submit(shell, UPGRADE)
            wait_for("a job that waits", lambda: "ends when the origin has" in kubectl("logs", "job/weir-finish", check=None))
        finally:
            shell(f"iptables -D INPUT {NO_UPLOADS}")
        upgrade.result()
    assert origin.get_object(Bucket="datasets", Key="new/pending")["Body"].read() == content("new/pending")
    now, write_backs = rules()
    assert (set(now), write_backs) == ({"by-hand/", "a/b/"}, {"out/"})


def test_values_that_would_lose_data_are_refused(traffic):
    assert "fullnameOverride cannot change" in shell(f"{UPGRADE} --set fullnameOverride=other", check=False)
    for reason, remedy in [("the local bucket ais://results", "rmb --force ais://results"),
                           ("the pending changes of s3://datasets/out/", "cache unset s3://datasets/out/")]:
        assert reason in shell(f"{UPGRADE} {PURE}", check=False)
        weir(*remedy.split())


def test_it_becomes_a_pure_cache_and_durable_again_with_a_warm_cache(traffic):
    remote = Traffic(traffic.client, buckets=["datasets"])
    for number in range(20):
        traffic.put("datasets", f"by-hand/{number}")
        traffic.check("datasets", f"by-hand/{number}")
    for event, more, claims in [("to a pure cache", PURE, 3), ("and back", "", 9)]:
        with remote.during(event):
            shell(f"{UPGRADE} {more}")
            weir("cluster", "wait", "--timeout=300")
        wait_for("the claims", lambda claims=claims: len(get("pvc", "-l", "app.kubernetes.io/name=weir")["items"]) == claims)
        assert weir("ls", "--cached", "s3://datasets/by-hand/").count("by-hand/") == 20
    traffic.put("results", "durable")
