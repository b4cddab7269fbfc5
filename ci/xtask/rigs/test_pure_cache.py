"""A pure cache loses pods, disks and hosts under boto3 with its default retries. No test gives the cluster a command."""

import json

import pytest
import release
import yaml
from common import wait_for
from kubernetes import apply, kubectl, volume_of
from release import UPGRADE, backends, printed, shell, state, weir
from traffic import Traffic

__all__ = ["state"]
TARGETS = {f"weir-target-{number}" for number in range(3)}


@pytest.fixture(scope="module")
def traffic():
    release.begin()
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    apply({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
           "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
           "spec": {"group": "monitoring.coreos.com", "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
                    "scope": "Namespaced", "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]}})
    values = release.values() | yaml.safe_load(printed("A pure cache", "yaml")[0])
    values |= {"monitoring": {"enabled": True}, "ingress": {"enabled": True, "hosts": ["weir.example.com"]},
               "podSecurityContext": {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000}}
    values["targetSpec"]["mounts"].append({"path": "/disks/1", "size": "1Gi"})
    values["users"][0]["write"] = ["s3://datasets"]
    release.install(values, tls_files=["tls.crt", "tls.key"])
    wait_for("only targets behind the Service", lambda: backends() == TARGETS)
    made = Traffic(release.client(), buckets=["datasets"] * 3)
    for number in range(30):
        made.put("datasets", f"first/{number}")
    return made


def members():
    shown = json.loads(shell("kubectl exec weir-proxy-0 -- weir show cluster --json 2>/dev/null"))
    return {*shown["pmap"], *shown["tmap"]}


def wait_for_successors(before, count):
    wait_for("new nodes in place of the lost ones", lambda: len(now := members()) == 6 and len(now - before) == count, 600)
    wait_for("all targets behind the Service", lambda: backends() == TARGETS)


def test_it_refuses_local_data_and_prometheus_has_a_token(traffic):
    assert "pure cache" in weir("create", "ais://own", check=False)
    token = release.secret("weir-metrics")["token"]
    ask = f"curl -fsS --cacert ca.crt -H 'Authorization: Bearer {token}' https://weir.weir.svc.cluster.local:51080"
    assert "weir_raft_voters" in shell(f"{ask}/metrics")
    assert "403" in shell(f"{ask}/v1/objects/datasets/first/0?provider=aws", check=False)


@pytest.mark.parametrize("manner", ["--wait", "--force"])
def test_a_target_is_deleted_with_its_disk(traffic, manner):
    before, disk = members(), volume_of("weir-target-1-disk-0")
    with traffic.during(f"deleted with {manner}", writes=False):
        kubectl("delete", "pod", "weir-target-1", manner)
        wait_for_successors(before, 1)
    assert volume_of("weir-target-1-disk-0") != disk


def test_a_pod_on_a_dead_host_and_a_gateway_whose_volume_is_out_of_reach(traffic):
    """The dead host is a Node without a kubelet."""
    before, volume = members(), volume_of("state-weir-proxy-2")
    apply({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "dead"},
           "status": {"conditions": [{"type": "Ready", "status": "False"}]}})
    with traffic.during("lost host", writes=False):
        kubectl("cordon", "rig")
        kubectl("delete", "pod", "weir-target-2", "weir-proxy-2")
        kubectl("wait", "--for=create", "pod/weir-target-2")
        binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "weir-target-2"}, "target": {"name": "dead"}}
        kubectl("create", "-f", "-", given=json.dumps(binding))
        wait_for("a cluster without that target", lambda: len(members()) == 5)
        for number in range(10):
            traffic.put("datasets", f"meanwhile/{number}")
        wait_for("the steward", lambda: all(deed in kubectl("logs", "deployment/weir-steward") for deed in ["by force", "with its claim"]))
        kubectl("uncordon", "rig")
        wait_for_successors(before, 2)
    assert volume_of("state-weir-proxy-2") != volume


def test_an_upgrade_ends_only_the_maintenance_that_a_job_began(traffic):
    def target():
        return min(json.loads(weir("show", "cluster", "--json"))["tmap"].items())

    name, active = target()
    weir("cluster", "maintenance", name)
    shell(UPGRADE)
    assert target()[1]["flags"] != active["flags"]
    kubectl("annotate", "pod", *TARGETS, "weir/drain=begun")
    shell(UPGRADE)
    assert target()[1]["flags"] == active["flags"]


def test_it_shrinks_to_one_target_and_the_gateways_serve_again(traffic):
    with traffic.during("3 to 1 targets"):
        shell(f"{UPGRADE} --set targetSpec.size=1")
        wait_for("gateways behind the Service", lambda: len(backends()) == 4)
