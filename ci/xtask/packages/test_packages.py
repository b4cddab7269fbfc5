"""The packages of `cargo xtask package`, made from the program under test: they unpack, run, and fit Kubernetes."""

import json
import os
import pathlib
import shutil
import subprocess
import tarfile
import tempfile

import kubernetes_validate
import pytest
from pods import Pods, bring_loopback_up, render

ROOT = pathlib.Path(__file__).resolve().parents[3]
CHART = ROOT / "docs/deploy/helm/weir"
WEIR, XTASK, HELM = os.environ["WEIR_BIN"], os.environ["WEIR_XTASK"], shutil.which("helm")
SMALL = pathlib.Path(tempfile.mkdtemp()) / "weir"
# Of Kubernetes. The first is the oldest that the chart allows.
VERSIONS = ["1.25", "1.30", "1.37"]

KEYS = {"auth": {"accessKeys": [{"id": "trainer", "secret": "a long secret"}]}}
VALUES = {
    "defaults": {},
    "everything": {
        **KEYS,
        "imagePullSecrets": [{"name": "registry"}],
        "stateStorageClass": "fast",
        "cacheSpec": {"enabled": True, "nodeSelector": {"gpu": "true"}, "volume": {"hostPath": {"path": "/nvme"}}},
        "proxySpec": {"size": 5, "resources": {"limits": {"memory": "4Gi"}}, "nodeSelector": {"disk": "none"}},
        "targetSpec": {
            "size": 4,
            "mounts": [{"path": f"/disks/{i}", "size": "1Ti", "storageClass": "local"} for i in range(3)],
            "tolerations": [{"key": "storage", "operator": "Exists", "effect": "NoSchedule"}],
            "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "x"}}}]}},
        },
        "origins": [{"provider": "s3", "endpoint": "https://s3.example.com", "region": "eu-central-1"}],
        "cloud": {"awsSecretName": "aws"},
        "config": "drain_seconds = 20",
        "seccompProfile": {"type": "Localhost", "localhostProfile": "profiles/weir.json"},
    },
    "existing secret": {"auth": {"existingSecret": "keys"}, "targetSpec": {"pdb": {"enabled": False}}},
}


@pytest.fixture(scope="session", autouse=True)
def small():
    """The program without what only debuggers need: nine tenths of its size."""
    subprocess.run(["strip", "-o", SMALL, WEIR], check=True)
    yield
    shutil.rmtree(SMALL.parent)


def package(kind, out):
    command = [XTASK, "package", kind, "--binary", str(SMALL), "--out", str(out), "--fast"]
    made = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert made.returncode == 0, made.stdout + made.stderr
    [path] = pathlib.Path(out).iterdir()
    return path


def version(program):
    return subprocess.run([program, "--version"], check=True, capture_output=True, text=True).stdout


def test_archive(tmp_path):
    path = package("archive", tmp_path / "out")
    with tarfile.open(path) as archive:
        archive.extractall(tmp_path, filter="tar")
    [top] = [one for one in tmp_path.iterdir() if one.name != "out"]
    assert version(top / "bin/weir") == version(WEIR)
    assert (top / "docs/guide/operations.md").exists() and (top / "completions/weir.bash").stat().st_size > 0


@pytest.mark.skipif(not shutil.which("dpkg-deb"), reason="dpkg-deb is not installed")
def test_deb(tmp_path):
    path = package("deb", tmp_path / "out")
    subprocess.run(["dpkg-deb", "--extract", path, tmp_path / "root"], check=True)
    subprocess.run(["dpkg-deb", "--control", path, tmp_path / "control"], check=True)
    assert version(tmp_path / "root/usr/bin/weir") == version(WEIR)
    for script in ("postinst", "prerm", "postrm"):
        subprocess.run(["sh", "-n", tmp_path / "control" / script], check=True)
    for line in (tmp_path / "control/conffiles").read_text().split():
        assert (tmp_path / "root" / line.lstrip("/")).exists()


@pytest.mark.parametrize("values", VALUES.values(), ids=VALUES.keys())
def test_chart_fits_the_schema_of_kubernetes(values):
    documents = render(HELM, CHART, values)
    kinds = {"Service", "StatefulSet", "Secret", "PodDisruptionBudget", *(["DaemonSet"] if "cacheSpec" in values else [])}
    assert kinds == {one["kind"] for one in documents}
    for document in documents:
        for one in VERSIONS:
            kubernetes_validate.validate(document, one, strict=True)


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    """The root file system of the image."""
    base = tmp_path_factory.mktemp("image")
    with tarfile.open(package("image", base / "out")) as archive:
        archive.extractall(base / "oci", filter="tar")

    def blob(entry):
        return base / "oci/blobs" / entry["digest"].replace(":", "/")

    index = json.loads((base / "oci/index.json").read_text())
    manifest = json.loads(blob(index["manifests"][0]).read_text())
    config = json.loads(blob(manifest["config"]).read_text())["config"]
    assert config["Entrypoint"] == ["/usr/bin/weir"] and config["User"] == "988:988"
    with tarfile.open(blob(manifest["layers"][0])) as layer:
        layer.extractall(base / "root", filter="fully_trusted")
    return base / "root"


def test_pods_run_and_keep_their_identity(image, tmp_path):
    bring_loopback_up()
    # All pods are in one network namespace, so those of a role need ports of their own.
    values = {**KEYS, "size": 1, "targetSpec": {"portIntraControl": 51092, "portIntraData": 51093}}
    with Pods(render(HELM, CHART, values), image, tmp_path) as pods:
        use(pods, tmp_path)


def use(pods, tmp_path):
    """A gateway and a target, of which the target is replaced."""
    (tmp_path / "token.key").write_bytes(pods.secret("w-keys")["token.key"])
    token = subprocess.run([WEIR, "token", "--key-file", tmp_path / "token.key"], check=True, capture_output=True, text=True)
    gateway = pods.start("w-proxy", "127.0.1.1")
    endpoint = f"http://{gateway.address}:{gateway.ports['public']}"
    environment = {**os.environ, "WEIR_TOKEN": token.stdout.strip(), "WEIR_ENDPOINT": endpoint}

    def weir(*arguments, given=None):
        ran = subprocess.run([WEIR, *arguments], env=environment, input=given, capture_output=True, check=False)
        assert ran.returncode == 0, ran.stderr.decode()
        return ran.stdout

    def members():
        shown = json.loads(weir("show", "cluster", "--json"))
        return {*shown["pmap"], *shown["tmap"]}

    target = pods.start("w-target", "127.0.2.1")
    weir("create", "ais://data")
    weir("put", "-", "ais://data/x", given=b"kept")
    before = members()
    # Kubernetes gives the next pod another address, and the same volumes.
    assert target.stop() == 0
    target = pods.start("w-target", "127.0.2.2")
    assert weir("get", "ais://data/x", "-") == b"kept"
    assert members() == before and len(before) == 2
    assert (target.stop(), gateway.stop()) == (0, 0)
