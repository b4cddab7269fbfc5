"""Changes of a running cluster's volumes, and the end of its HTTPS. Each test goes on from the one before."""

import json

import pytest
import release
from common import wait_for
from kubernetes import get
from release import UPGRADE, shell, state, weir
from traffic import Traffic

__all__ = ["state"]
FIRST = {"path": "/disks/0", "size": "3Ti"}


@pytest.fixture(scope="module")
def traffic():
    release.begin()
    values = release.values()
    values["proxySpec"] = {"size": 1}
    values["targetSpec"] = {"size": 2, "mounts": [FIRST]}
    release.install(values)
    made = Traffic(release.client())
    for number in range(30):
        made.put("results", f"first/{number}")
    return made


def upgrade(disks, targets=2, more="", check=True, **last):
    mounts = [FIRST | {"path": f"/disks/{number}"} for number in disks]
    mounts[-1] |= last
    return shell(f"{UPGRADE} --set targetSpec.size={targets} --set-json 'targetSpec.mounts={json.dumps(mounts)}' {more}", check=check)


def disks_in_service():
    return sum(disk["state"] != "out" for disk in json.loads(weir("top", "--json"))["disks"])


def test_a_disk_without_a_volume_can_be_withdrawn(traffic):
    upgrade([0, 1], more="--timeout 40s", check=False, storageClass="misspelt")
    wait_for("a claim that waits", lambda: any(claim["status"]["phase"] == "Pending" for claim in get("pvc")["items"]))
    upgrade([0])
    wait_for("that claim to go", lambda: len(get("pvc")["items"]) == 5)
    traffic.check_all()


@pytest.mark.parametrize(("disks", "targets"), [(2, 3), (3, 2)])
def test_a_further_disk_with_another_number_of_targets(traffic, disks, targets):
    upgrade(range(disks), targets, more=f"--set stateStorage={disks}Gi")
    assert disks_in_service() == disks * targets
    traffic.check_all()


@pytest.mark.parametrize(("disks", "reason"), [
    ([0, 1], "lacks the disk of the claim disk-2-weir-target-"),
    ([0, 2, 1], "has /disks/2 in the place of /disks/1"),
])
def test_disks_keep_their_places(traffic, disks, reason):
    assert reason in upgrade(disks, check=False)


def test_https_can_end_without_its_secret(traffic):
    upgrade(range(3), more="--set tls.enabled=false,tls.secretName=,tls.issuerRef=null")
    assert "https:" not in weir("show", "cluster") and disks_in_service() == 6
    assert weir("ls", "ais://results/first/").count("first/") == 30
