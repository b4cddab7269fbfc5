"""The guide for hosts as printed: the Debian package under a real systemd, a role for the origin, and a real Prometheus.
Each test goes on from the one before."""

import json
import os
import re
import shlex
import ssl
import urllib.parse

import hosts
import pytest
import yaml
from common import DEBIAN, RIG, ROOT, package, run, s3, start, wait_for
from harness import guide
from traffic import Traffic

FIRST, ADMINISTER, JOIN, PROTECT = (block.text for block in guide.examples_of("test_production_guide"))
RESTART, RENEW, REPLACE = (block.text for block in guide.examples_of("test_hosts"))
SHARD = os.urandom(300_000)
ALL = {}


def state():
    logs = [f"--- {host.name}\n" + host.run("systemctl status weir; journalctl -n 40 --no-pager", check=None) for host in ALL.values()]
    return "\n".join(logs)


def administer(number, script, **options):
    return ALL[number].run(ADMINISTER.splitlines()[0].replace("weir1", f"weir{number}") + "\n" + script, **options)


def copy_configuration(source, to):
    run("cp", "-r", ALL[source].path("/etc/weir"), ALL[to].path("/root/first-host"))


@pytest.fixture(scope="module")
def deb():
    hosts.begin().put_object(Bucket="datasets", Key="train/shard-000.tar", Body=SHARD)
    return package("deb")


@pytest.fixture(scope="module")
def cluster(deb):
    ALL[1] = hosts.Host(1, deb)
    ALL[1].run(FIRST)
    assert "all well" in ALL[1].run(ADMINISTER)
    for number in (2, 3):
        ALL[number] = hosts.Host(number, deb)
        copy_configuration(1, number)
        ALL[number].run(JOIN.replace("weir2", f"weir{number}"))
    administer(1, PROTECT + "weir cluster wait --timeout 300; weir create ais://results; weir user add writer --read '*' --write '*'")
    key = json.loads(administer(1, "weir key create writer --json"))
    (RIG / "ca.crt").write_bytes(ALL[1].path("/etc/weir/ca.crt").read_bytes())
    keys = {"AWS_ACCESS_KEY_ID": key["id"], "AWS_SECRET_ACCESS_KEY": key["secret"]}
    return lambda number: s3(f"https://weir{number}.example.com:8080", keys, RIG / "ca.crt")


@pytest.fixture(scope="module")
def traffic(cluster):
    made = Traffic(cluster(3))
    for number in range(30):
        made.put("results", f"first/{number}")
    return made


def test_the_first_commands_read_with_a_role(cluster):
    assert ALL[1].path("/root/shard-000.tar").read_bytes() == SHARD
    assert 'credentials = "aws"' in ALL[1].path("/etc/weir/weir.toml").read_text()
    top = administer(2, "weir top")
    assert "6 nodes on 3 hosts" in top and re.search(r"/mnt/nvme1 .* weir3.example.com", top)
    assert "mnt-nvme0.mount" in ALL[1].run("systemd-analyze verify weir.service; systemctl show weir --property After")


def test_weir_signs_with_the_first_key(cluster):
    script = ". /etc/weir/client.env; weir ls s3://datasets; weir sync s3://datasets/train synced; cmp synced/shard-000.tar shard-000.tar"
    assert "train/shard-000.tar" in ALL[1].run(script)
    assert "access denied" in ALL[1].run(". /etc/weir/client.env; weir put shard-000.tar s3://datasets/", check=False)


def test_the_dashboard_counts_as_the_clients_do(cluster):
    [script], [scrape] = ([block.text for block in guide.sections("monitoring")["Prometheus"] if block.language == language]
                          for language in ("sh", "yaml"))
    config = yaml.safe_load(scrape) | {"global": {"scrape_interval": "2s"}, "rule_files": ["/usr/share/doc/weir/alerts.yml"]}
    config["scrape_configs"][0]["static_configs"][0]["targets"].append("weir3.example.com:8080")
    host = ALL[2]
    host.run("id prometheus || useradd --system prometheus; "
             f"mkdir -p /etc/prometheus /var/lib/prometheus; chown prometheus /var/lib/prometheus\n{script}")
    host.path("/etc/prometheus/prometheus.yml").write_text(yaml.safe_dump(config))
    run("cp", DEBIAN / "usr/bin/prometheus", host.path("/usr/bin"))
    start("prometheus", *host.entered("runuser -u prometheus -- prometheus --config.file /etc/prometheus/prometheus.yml"))

    def query(expression):
        text = run("curl", "-s", f"http://{host.name}:9090/api/v1/query?query={urllib.parse.quote(expression)}", check=None)
        return json.loads(text)["data"]["result"] if text.startswith("{") else []

    def sums():
        """The dashboard's own queries, as totals in place of rates."""
        panels = {panel["title"]: panel for panel in json.loads((ROOT / "docs/deploy/grafana.json").read_text())["panels"]}
        found = {}
        for target in panels["Throughput"]["targets"] + panels["Requests"]["targets"]:
            counter = re.sub(r"rate(\(.*)\[\$__rate_interval\]", r"\1", target["expr"])
            for row in query(counter.replace("$node", ".*").replace("$job", "weir")):
                name = row["metric"].get("op", target["legendFormat"]).removeprefix("cold_")
                found[name] = found.get(name, 0) + int(row["value"][1])
        return [found.get(name) for name in ("put", "get", "received", "sent")]

    wait_for("three nodes in Prometheus", lambda: len(query("weir_uptime_seconds")) == 3)
    before = sums()
    for number in range(21):
        client, bucket = cluster(number % 3 + 1), ("results", "datasets")[number % 2]
        client.put_object(Bucket=bucket, Key=f"counted/{number}", Body=SHARD[:1000 if number else None])
        client.get_object(Bucket=bucket, Key=f"counted/{number}")["Body"].read()
    expected = [old + more for old, more in zip(before, [21, 21, 320_000, 320_000], strict=True)]
    wait_for("all requests in Prometheus", lambda: all(got >= wanted for got, wanted in zip(sums()[:2], expected, strict=False)), 60)
    assert sums() == expected
    assert query('ALERTS{alertstate="firing"}') == []


def test_restarts_fail_no_call(traffic):
    with traffic.during("systemctl restart"):
        for number in (1, 2):
            assert "waiting" not in administer(number, RESTART)


def test_a_certificate_is_renewed_without_a_restart(cluster):
    served = ssl.get_server_certificate((ALL[1].name, 8080))
    ALL[1].run(RENEW.strip() + " --authority; " + RENEW)
    wait_for("the new certificate", lambda: ssl.get_server_certificate((ALL[1].name, 8080)) != served)
    cluster(1).list_buckets()
    administer(1, "weir ls")


def test_the_backup_runs_as_printed(cluster):
    [backup] = guide.examples("recovery", ["Backups"])
    administer(2, backup.text + "test -s /var/backups/weir/backup.state")


def test_disks_that_are_not_mounted_are_waited_for(traffic):
    host = ALL[2]
    host.run("systemctl stop weir; "
             "for disk in 0 1; do mkdir /mnt/away$disk; mount --bind /mnt/nvme$disk /mnt/away$disk; umount /mnt/nvme$disk; done")
    host.run("systemctl start weir", check=False)
    wait_for("more starts than systemd allows by default", lambda: int(host.run("systemctl show weir --value --property NRestarts")) > 6)
    assert host.run("find /mnt/nvme0 /mnt/nvme1 -mindepth 1") == ""
    host.run("systemctl kill --signal STOP weir || true; for disk in 0 1; do mount --bind /mnt/away$disk /mnt/nvme$disk; done; "
             "systemctl kill --signal KILL weir || true")
    assert "found a disk empty" not in administer(3, "weir cluster wait --timeout 300; weir top")
    traffic.check_all()


def replicas(traffic):
    disks = [host.path(f"/mnt/nvme{disk}/@ais/results/%ob") for host in ALL.values() for disk in (0, 1)]
    return {sum((disk / key).exists() for disk in disks) for bucket, key in traffic.written if bucket == "results"}


def test_a_host_with_new_file_systems_comes_back_by_itself(traffic):
    ALL[2].cut_power()
    ALL[2].format_disks()
    ALL[2].boot()
    ALL[2].run("systemctl start weir")
    administer(3, "weir cluster wait --timeout 300")
    wait_for("two replicas of each object", lambda: replicas(traffic) == {2})
    assert ALL[2].run("journalctl -u weir -b").count("was emptied and is in service again") == 2
    traffic.check_all()


def test_the_first_host_is_destroyed_and_replaced(traffic, deb):
    before = json.loads(administer(2, "weir show cluster --json"))
    assert "still responds" in administer(2, f"weir cluster remove --lost {shlex.quote(ALL[1].name)}", check=False)
    ALL[1].cut_power()
    ALL[1] = hosts.Host(1, deb)
    wait_for("the loss", lambda: re.search(r"Target \w+ on weir1.example.com is offline", administer(2, "weir top")))
    copy_configuration(2, 1)
    ALL[1].run(REPLACE)
    assert "all well" in administer(1, "weir cluster wait --timeout 300; weir top")
    after = json.loads(administer(1, "weir show cluster --json"))
    assert after["uuid"] == before["uuid"] and [len(after[role].keys() & before[role]) for role in ("pmap", "tmap")] == [2, 2]
    assert len(after["pmap"]) == len(after["tmap"]) == 3
    wait_for("two replicas of each object", lambda: replicas(traffic) == {2})
    traffic.check_all()
