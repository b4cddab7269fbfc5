"""The packages of `cargo xtask package`, made from the program under test: they unpack, run, and fit Kubernetes."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import tarfile
import tempfile

import kubernetes_validate
import pytest
import yaml

ROOT = pathlib.Path(__file__).resolve().parents[3]
CHART = ROOT / "docs/deploy/helm/weir"
WEIR, XTASK, HELM = os.environ["WEIR_BIN"], os.environ["WEIR_XTASK"], shutil.which("helm")
SMALL = pathlib.Path(tempfile.mkdtemp()) / "weir"
# Of Kubernetes. The first is the oldest that the chart allows.
VERSIONS = ["1.25", "1.30", "1.37"]

KEYS = {"auth": {"accessKeys": [{"id": "trainer", "secret": "a long secret"}]}}
VALUES = {
    "defaults": {},
    "redirects": {"redirect": {"networks": ["10.244.0.0/16", "fd00::/8"]}},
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
    "platform": {
        "service": {"type": "LoadBalancer", "annotations": {"a": "b"}},
        "tls": {"enabled": True, "secretName": "tls", "betweenNodes": False},
        "targetSpec": {"domainLabel": "topology.kubernetes.io/zone"},
        "serviceAccountAnnotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::123456789012:role/weir"},
        "users": [{"name": "ann", "read": ["s3://b/$(HOME)"], "secretName": "ann"}],
        "config": 'intra_tls = "required"\n[auth]\nopen = ["metrics"]',
        "configSecretName": "more",
    },
    "pure cache": {"pureCache": True, "targetSpec": {"mounts": [
        {"path": "/disks/0", "size": "1Ti"}, {"path": "/disks/1", "size": "1Ti", "storageClass": "local"}]}},
    "usual": {
        "fullnameOverride": "store", "hostNetwork": True, "nodeImage": {"digest": "sha256:" + "0" * 64},
        "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
        "securityContext": {"readOnlyRootFilesystem": False},
        "csi": {"enabled": True, "memory": "1.5Gi"},
        "tls": {"enabled": True, "secretName": "tls"},
        "cacheRules": [{"uri": "s3://b/out/", "writeBack": True, "maxPending": "1Ti"}],
        "ingress": {"enabled": True, "className": "nginx", "tls": [{"hosts": ["weir.example.com"], "secretName": "outer"}],
                    "hosts": ["weir.example.com", {"host": "*.weir.example.com", "paths": [{"path": "/", "pathType": "Prefix"}]}]},
        "users": [{"name": "ml", "serviceAccounts": ["ml/*"]}],
        "auth": {"trustedProxies": ["10.1.0.0/24"], "providers": [{
            "issuer": "https://login.example.com", "audiences": ["weir"], "person": "email", "login": {"client_id": "console"},
            "users": [{"claim": "groups", "is": "ml", "and": {"org.id": "7"}, "user": "ml"}]}]},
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


def render(values, chart=CHART):
    """The documents of the chart with these values, as the API server gets them."""
    command = [HELM, "template", "w", str(chart), "--kube-version", "1.25", "--values", "-"]
    output = subprocess.run(command, input=yaml.safe_dump(values), capture_output=True, text=True, check=False)
    assert output.returncode == 0, output.stderr
    return [document for document in yaml.safe_load_all(output.stdout) if document]


def version(program):
    return subprocess.run([program, "--version"], check=True, capture_output=True, text=True).stdout


def test_archive(tmp_path):
    path = package("archive", tmp_path / "out")
    with tarfile.open(path) as archive:
        archive.extractall(tmp_path, filter="tar")
    [top] = [one for one in tmp_path.iterdir() if one.name != "out"]
    assert version(top / "bin/weir") == version(WEIR)
    assert (top / "docs/guide/install.md").exists() and (top / "completions/weir.bash").stat().st_size > 0
    assert (top / "docs/examples/compose.yaml").exists()
    notices = (top / "THIRD-PARTY-NOTICES").read_text()
    # A crate, a C library within one, and a licence that asks for its text.
    assert all(text in notices for text in ("\nrustls v", "Meta Platforms", "Apache License"))
    assert not re.search(r"(?m)^(weir-store|pyo3|serde_derive) v", notices)


@pytest.mark.skipif(not shutil.which("dpkg-deb"), reason="dpkg-deb is not installed")
def test_deb(tmp_path):
    path = package("deb", tmp_path / "out")
    subprocess.run(["dpkg-deb", "--extract", path, tmp_path / "root"], check=True)
    subprocess.run(["dpkg-deb", "--control", path, tmp_path / "control"], check=True)
    assert (tmp_path / "root/usr/sbin/mount.fuse.weir").samefile(tmp_path / "root/usr/bin/weir")
    assert version(tmp_path / "root/usr/bin/weir") == version(WEIR)
    assert "\nrustls v" in (tmp_path / "root/usr/share/doc/weir/THIRD-PARTY-NOTICES").read_text()
    for script in ("postinst", "prerm", "postrm"):
        subprocess.run(["sh", "-n", tmp_path / "control" / script], check=True)
    for line in (tmp_path / "control/conffiles").read_text().split():
        assert (tmp_path / "root" / line.lstrip("/")).exists()


@pytest.mark.parametrize("values", VALUES.values(), ids=VALUES.keys())
def test_chart_fits_the_schema_of_kubernetes(values):
    documents = render(values)
    kinds = {"Service", "StatefulSet", "Secret", "PodDisruptionBudget", "Job", *(["DaemonSet"] if "cacheSpec" in values else [])}
    assert kinds <= {one["kind"] for one in documents}
    for document in documents:
        for one in VERSIONS:
            kubernetes_validate.validate(document, one, strict=True)


def test_the_chart_renders_the_same_text_each_time():
    assert render(VALUES["everything"]) == render(VALUES["everything"])


@pytest.mark.parametrize("spec, field", [({}, "spec.nodeName"), ({"affinity": {"nodeAffinity": {}}}, "spec.nodeName"),
                                         ({"domainLabel": "zone"}, None)])
def test_the_host_is_the_default_failure_domain(spec, field):
    [pod] = [one["spec"]["template"]["spec"] for one in render({"targetSpec": spec})
             if (one["kind"], one["metadata"]["name"]) == ("StatefulSet", "w-target")]
    fields = {one["name"]: one.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath") for one in pod["containers"][0]["env"]}
    assert fields.get("WEIR_FAILURE_DOMAIN") == field
    assert pod["topologySpreadConstraints"][0]["topologyKey"] == "kubernetes.io/hostname"


def test_staging_files_outlast_the_mounter_and_the_kubelet_names_their_namespace():
    specs = {(one["kind"], one["metadata"]["name"]): one.get("spec") for one in render({"csi": {"enabled": True}})}
    volumes = {one["name"]: one for one in specs["DaemonSet", "w-mounts"]["template"]["spec"]["volumes"]}
    assert volumes["staging"]["hostPath"] == {"path": "/var/lib/kubelet/plugins/weir/staging", "type": "DirectoryOrCreate"}
    assert specs["CSIDriver", "weir"]["podInfoOnMount"] is True


def test_the_priority_class_of_the_csi_pods_is_a_value():
    for given, expected in ({}, "system-node-critical"), ({"priorityClassName": "high"}, "high"), ({"priorityClassName": ""}, None):
        pods = [one["spec"]["template"]["spec"] for one in render({"csi": {"enabled": True} | given}) if one["kind"] == "DaemonSet"]
        assert [pod.get("priorityClassName") for pod in pods] == [expected] * 2


def test_the_usual_values_take_effect():
    more = {"monitoring": {"enabled": True, "labels": {"release": "prometheus"}}, "tls": {"enabled": True, "issuerRef": {"name": "ca"}}}
    made = {(one["kind"], one["metadata"]["name"]): one for one in render(VALUES["usual"] | more)}
    assert not re.search(r"\bw[-.]", json.dumps(list(made.values()))), "a name of the release"
    target, mounts = (made[key]["spec"]["template"] for key in [("StatefulSet", "store-target"), ("DaemonSet", "store-mounts")])
    assert made["Service", "store"]["spec"]["selector"].items() <= target["metadata"]["labels"].items()
    assert target["spec"]["hostNetwork"] and not re.search(r": 988\b", json.dumps(list(made.values())))
    [node] = target["spec"]["containers"]
    assert node["image"].endswith("@sha256:" + "0" * 64) and node["securityContext"]["readOnlyRootFilesystem"] is False
    assert mounts["spec"]["tolerations"] == [{"operator": "Exists"}]
    assert mounts["spec"]["containers"][0]["resources"]["requests"]["memory"] == "3Gi"
    assert "store.default.svc.cluster.local" in made["Certificate", "store"]["spec"]["dnsNames"]
    assert made["ServiceMonitor", "store"]["metadata"]["labels"]["release"] == "prometheus"
    assert made["Ingress", "store"]["metadata"]["annotations"]["nginx.ingress.kubernetes.io/backend-protocol"] == "HTTPS"


@pytest.mark.parametrize("values", [{"buckets": [{"name": "ais://b"}]}, {"cacheRules": [{"uri": "s3://b", "writeBack": True}]}])
def test_a_pure_cache_refuses_values_that_need_durable_disks(values):
    with pytest.raises(AssertionError, match="pureCache would lose"):
        render(values | {"pureCache": True})


def test_a_size_restarts_no_pod():
    def templates(size):
        return [one["spec"]["template"] for one in render({"size": size}) if one["kind"] == "StatefulSet"]

    assert templates(3) == templates(5)


def test_the_values_of_the_last_release_are_known():
    """They are in the tree, because a clone need not have that commit."""
    assert render(yaml.safe_load((ROOT / "ci/xtask/packages/values-9bec2aef.yaml").read_text()))


def test_reused_values_of_the_last_release_give_the_defaults_of_today(tmp_path):
    """`helm upgrade --reuse-values` puts them in the place of the chart's own."""
    shutil.copytree(CHART, tmp_path / "weir")
    shutil.copy(ROOT / "ci/xtask/packages/values-9bec2aef.yaml", tmp_path / "weir/values.yaml")
    assert render({}, tmp_path / "weir") == render({})


def test_a_key_without_a_value_is_empty():
    assert render(dict.fromkeys(["config", "buckets", "users", "cacheRules", "origins", "tls", "jobs"])) == render({})
    with pytest.raises(AssertionError, match="size is null"):
        render({"size": None})


def test_values_as_people_write_them():
    text = json.dumps(render({
        "nodeImage": {"tag": "20261231"}, "auth": {"accessKeys": [{"id": "12345678", "secret": "012345670123"}]},
        "targetSpec": {"pdb": {"enabled": "true"}, "mounts": [{"path": "/d", "size": "1Ti", "storageClass": None}]},
        "tls": {"betweenNodes": None}}))
    assert "weir:20261231" in text and r'id = \"12345678\", secret = \"012345670123\"' in text and r'intra_tls = \"on\"' in text


@pytest.mark.parametrize("key, values", [
    ("tag", {"nodeImage": {"tag": 1.10}}),
    ("id", {"auth": {"accessKeys": [{"id": 12345678, "secret": "a long secret"}]}}),
    ("secret", {"auth": {"accessKeys": [{"id": "trainer", "secret": 0o12345670123}]}}),
    ("secret_key", {"origins": [{"provider": "s3", "secret_key": 0o12345670123}]}),
    ("profile", {"buckets": [{"name": "s3://b", "properties": {"extra.aws.profile": 0o12345670123}}]}),
])
def test_a_number_is_refused_where_the_spelling_matters(key, values):
    """YAML reads 1.10 as 1.1, and digits after a leading zero as octal, before the chart sees them."""
    with pytest.raises(AssertionError, match=rf"[./]{key}\b.*string"):
        render(values)


def test_the_chart_knows_every_key_of_an_origin():
    page = (ROOT / "docs/reference/configuration.md").read_text()
    known = json.loads((CHART / "values.schema.json").read_text())["properties"]["origins"]["items"]["properties"]
    assert set(known) == {"secretName", *re.findall(r"^\| `origins\.(\w+)`", page, re.MULTILINE)}


@pytest.mark.parametrize("values", VALUES.values(), ids=VALUES.keys())
def test_a_node_reads_the_configuration_of_the_chart(values, tmp_path):
    for secret in (one for one in render(values) if one["kind"] == "Secret"):
        files = tmp_path / secret["metadata"]["name"]
        files.mkdir()
        for name, text in secret["stringData"].items():
            (files / name).write_text(text)
        command = [WEIR, "serve", "--check", "--config", files, "--advertise", "10.0.0.1"]
        checked = subprocess.run(command, capture_output=True, text=True, check=False)
        # The check of the settings comes before the first file that only a pod has.
        assert "/etc/weir-keys/join-secret: No such file" in checked.stderr, checked.stderr
