"""The first steps of docs/guide/kubernetes.md on a real Kubernetes, with one gateway and two targets."""

import json
import os
import re

import pytest
import release
from common import run, start, wait_for
from kubernetes import get, kubectl
from release import PLACE, SHARD, printed, shell, state, weir

__all__ = ["state"]


@pytest.fixture(scope="module", autouse=True)
def installed():
    release.begin()
    values = release.values()
    values["proxySpec"] = {"size": 1}
    values["targetSpec"] |= {"size": 2, "domainLabel": "topology.kubernetes.io/zone", "resources": {"limits": {"memory": "1Gi"}}}
    values["config"] = 'drain_seconds = 20\n[auth]\nopen = ["metrics"]'
    assert "3 nodes on 3 hosts" in release.install(values)


def test_a_pod_reads_through_the_cache():
    (PLACE / "reader.yaml").write_text(printed("Reading from a pod", "yaml")[0])
    shell(printed("Reading from a pod", "sh")[0])
    wait_for("a pinned copy", lambda: "pin (293.0 KiB, 293.0 KiB cached)" in weir("cache"), 60)


def test_boto3_reads_and_writes_with_the_declared_rights():
    client = release.client()
    client.put_object(Bucket="results", Key="model", Body=SHARD)
    assert client.get_object(Bucket="results", Key="model")["Body"].read() == SHARD
    assert client.get_object(Bucket="datasets", Key="train/shard-000.tar")["Body"].read() == SHARD
    with pytest.raises(client.exceptions.ClientError, match="AccessDenied"):
        client.put_object(Bucket="datasets", Key="model", Body=SHARD)


def test_targets_know_their_zone_and_their_memory():
    targets = [node for node in json.loads(weir("top", "--json"))["nodes"] if node["role"] == "target"]
    assert sorted((node["host"], node["domain"]) for node in targets) == [
        (f"weir-target-{number}.weir-target.weir.svc", "zone-a") for number in (0, 1)]
    assert int(re.search(r"memory bounds: (\d+) MiB", kubectl("logs", "weir-target-0"))[1]) <= 768
    assert {pod["status"]["containerStatuses"][0]["restartCount"] for pod in get("pods")["items"]} == {0}


def test_weir_works_through_a_forwarded_port():
    """The commands that Helm prints. As on a laptop, the names of the pods are not known."""
    *setup, forward, _ = run("helm get notes weir").split("from your machine:")[1].strip().splitlines()
    start("forward", "bash", "-c", forward.rstrip("&"))
    (PLACE / "hosts-only").write_text("hosts: files\n")
    (PLACE / "file").write_bytes(os.urandom(3_000_000))
    run("unshare", "--mount", "bash", "-euc", "\n".join([
        f"PATH={os.path.dirname(os.environ['WEIR_BIN'])}:$PATH; mount --bind hosts-only /etc/nsswitch.conf", *setup,
        "timeout 60 sh -c 'until weir ls; do sleep 1; done'",
        "weir put file ais://results/by-name; weir put - ais://results/piped < file",
        "weir get ais://results/by-name - | cmp - file; weir get ais://results/piped - | cmp - file"]), cwd=PLACE)


def test_without_a_record_undeclared_access_needs_a_review():
    weir("user", "add", "leaver", "--read=*")
    key = json.loads(weir("key", "create", "trainer", "--json"))["id"]
    weir("cache", "set", "s3://datasets/dropped/", "--immutable")
    kubectl("annotate", "configmap", "weir-cluster", "weir/owned-")
    shell(f"! {release.UPGRADE}")
    log = kubectl("logs", "job/weir-finish")
    assert f"lack the user leaver, the key {key} of trainer, the cache rule s3://datasets/dropped/." in log
    shell(re.search("`(kubectl annotate .*)`", log)[1])
    shell(release.UPGRADE)
