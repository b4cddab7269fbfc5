"""The life of one cluster on a real Kubernetes, under boto3 with its default retries. It begins with the chart and the
program of the previous release. Each test goes on from the one before."""

import json
import os
import re
import shutil
import threading

import kubernetes
import pytest
import release
from common import ORIGIN_KEYS, ROOT, run, s3, wait_for
from kubernetes import get, kubectl
from release import ORIGIN, PLACE, UPGRADE, printed, shell, state, weir
from traffic import Traffic

__all__ = ["state"]
RELEASED = "0621be4d"
KEYS = {"AWS_ACCESS_KEY_ID": "trainer", "AWS_SECRET_ACCESS_KEY": "a long secret"}
VALUES = {
    "auth": {"accessKeys": [{"id": KEYS["AWS_ACCESS_KEY_ID"], "secret": KEYS["AWS_SECRET_ACCESS_KEY"]}]},
    "origins": [{"provider": "s3", "endpoint": ORIGIN}],
    "cloud": {"awsSecretName": "origin-keys"},
    "config": "drain_seconds = 20",
}


@pytest.fixture(scope="module")
def traffic():
    release.begin()
    kubernetes.load_weir(RELEASED, binary=os.environ["WEIR_OLD_BIN"])
    kubernetes.load_weir()
    release.save(VALUES)
    shell(f"git -C {ROOT} archive {RELEASED}:docs/deploy/helm/weir --prefix old/ | tar -x")
    shell("kubectl create namespace weir; kubectl config set-context --current --namespace weir")
    kubectl("create", "secret", "generic", "origin-keys", *(f"--from-literal={name}={value}" for name, value in ORIGIN_KEYS.items()))
    shell(f"helm install weir ./old --values values.yaml --set nodeImage.tag={RELEASED} --wait --timeout 15m")
    (PLACE / "token.key").write_text(release.secret("weir-keys")["token.key"])
    shell(f"""export WEIR_ENDPOINT=http://weir.weir.svc:51080 WEIR_TOKEN_KEY_FILE=token.key
        export PATH={os.path.dirname(os.environ["WEIR_BIN"])}:$PATH
        timeout 300 sh -c 'until [ "$(weir show cluster | grep -c http:)" = 6 ]; do sleep 1; done'
        weir cluster wait --timeout 300
        weir create ais://results -p ec.enabled=true -p ec.objsize_limit=-1 -p ec.parity_slices=1
        weir create ais://plain""")
    made = Traffic(s3("http://weir.weir.svc:51080", KEYS))
    for number in range(100):
        for bucket in ("plain", "results", "datasets")[:3 if number < 20 else 1]:
            made.put(bucket, f"first/{number}")
    for number in range(8):
        made.put_in_parts("plain", f"parts/{number}")
    return made


def pods():
    """The pods of nodes by their names."""
    return {pod["metadata"]["name"]: pod for pod in get("pods", "-l", "app.kubernetes.io/component in (proxy,target)")["items"]}


def is_ready(pod):
    conditions = pod["status"].get("conditions", [])
    return "deletionTimestamp" not in pod["metadata"] and any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)


def uids():
    return {pod["metadata"]["uid"] for pod in pods().values()}


def members():
    """The numbers of gateways and of targets on the map."""
    shown = json.loads(weir("show", "cluster", "--json"))
    return len(shown["pmap"]), len(shown["tmap"])


def come_to_rest(gateways=3, targets=3):
    wait_for("all pods ready", lambda: sum(map(is_ready, pods().values())) == gateways + targets, 600)
    weir("cluster", "wait", "--timeout=600")
    assert members() == (gateways, targets)


def replace_all(command):
    """Runs a command that must replace every pod, one at a time."""
    before, counts, is_over = uids(), [], threading.Event()

    def watch():
        while not is_over.wait(2):
            counts.append(sum(map(is_ready, pods().values())))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        shell(command)
    finally:
        is_over.set()
        watcher.join()
    assert min(counts) == len(before) - 1 and not before & uids()


def test_an_upgrade_from_the_release(traffic):
    keys = release.secret("weir-keys")
    with traffic.during("from the release"):
        replace_all(UPGRADE)
    assert release.secret("weir-keys") == keys


def test_an_upgrade_of_the_image_and_the_settings(traffic):
    release.save(VALUES | {"tls": {"betweenNodes": "required"}, "nodeImage": {"tag": "second"}})
    with traffic.during("new image"):
        replace_all(UPGRADE)


def test_a_restart_as_printed(traffic):
    command = printed("Rolling upgrade", "sh")[0]
    with traffic.during("restart"):
        replace_all(command)
    annotations = json.loads(run("helm get values weir -o json"))["podAnnotations"]
    release.save(VALUES | {"tls": {"betweenNodes": "required"}, "nodeImage": {"tag": "second"}, "podAnnotations": annotations})


def test_three_to_five_to_three_targets(traffic):
    before, (grow, shrink) = uids(), printed("Scaling", "sh")[0].splitlines()
    with traffic.during("3 to 5 to 3 targets"):
        shell(grow)
        come_to_rest(targets=5)
        shell(shrink)
        come_to_rest()
    assert uids() == before
    wait_for("the claims to go", lambda: len(get("pvc")["items"]) == 9)


def test_growing_again_and_one_gateway(traffic):
    with traffic.during("3 to 1 to 3 gateways"):
        shell(f"{UPGRADE} --set proxySpec.size=1,targetSpec.size=4")
        come_to_rest(1, 4)
        shell(UPGRADE)
        come_to_rest()


@pytest.mark.parametrize(("change", "reason"), [
    ("targetSpec.size=1", "ais://results keeps each object on 2 targets, and 1 would remain"),
    ("proxySpec.size=0", "a cluster needs both roles"),
    ("tls.enable=true", "additional properties 'enable' not allowed"),
])
def test_values_that_would_do_harm_are_refused(traffic, change, reason):
    before = uids()
    assert reason in shell(f"{UPGRADE} --set {change}", check=False)
    assert uids() == before and "maintenance" not in weir("show", "cluster")


@pytest.mark.parametrize("role", ["proxy", "target"])
def test_a_deleted_pod(traffic, role):
    leader = next(node["host"] for node in json.loads(weir("top", "--json"))["nodes"] if node["leads"]).split(".")[0]
    with traffic.during(f"deleted {role}"):
        kubectl("delete", "pod", leader if role == "proxy" else "weir-target-1")
        come_to_rest()


def replicas(traffic):
    """The numbers of files that the objects of the protected bucket have."""
    disks = [kubernetes.volume_of(f"disk-0-weir-target-{number}") / "@ais/results/%ob" for number in range(3)]
    return {sum((disk / key).exists() for disk in disks) for bucket, key in traffic.written if bucket == "results"}


def wipe(claim):
    for entry in kubernetes.volume_of(claim).iterdir():
        shutil.rmtree(entry) if entry.is_dir() else entry.unlink()


@pytest.mark.parametrize("restarts", [True, False], ids=["while it is down", "while it runs"])
def test_a_wiped_volume_is_filled_again(traffic, restarts):
    traffic.written = [(bucket, key) for bucket, key in traffic.written if bucket != "plain"]
    if restarts:
        kubectl("cordon", "rig")
        kubectl("delete", "pod", "weir-target-2")
    wipe(f"disk-0-weir-target-{2 if restarts else 0}")
    kubectl("uncordon", "rig")
    wait_for("two replicas of each object", lambda: replicas(traffic) == {2}, 600)
    come_to_rest()
    traffic.check_all()
    assert re.search(rf"on weir-target-{2 if restarts else 0}\S* has found a disk empty: the objects of ais://plain that", weir("top"))


def test_new_volumes_replace_a_target_and_the_first_gateway(traffic):
    weir("rmb", "--force", "ais://plain")
    shell(printed("Pod and volume failures", "sh")[0])
    come_to_rest()
    wait_for("two replicas of each object", lambda: replicas(traffic) == {2})
    cluster = json.loads(weir("show", "cluster", "--json"))["uuid"]
    shell("kubectl delete pvc state-weir-proxy-0 --wait=false; kubectl delete pod weir-proxy-0")
    come_to_rest()
    assert json.loads(weir("show", "cluster", "--json"))["uuid"] == cluster
    traffic.check_all()
