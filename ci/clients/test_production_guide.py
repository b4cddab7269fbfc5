"""The commands for production in docs/guide/start.md as printed, on hosts that are directories and loopback addresses."""

import contextlib
import json
import os
import pathlib
import re
import shlex
import shutil
import ssl
import subprocess

import pytest
import requests
from harness import data, guide
from harness.node import ORIGIN_KEYS, binary, free_port, search_path
from harness.readers import wait_for

DOCS = pathlib.Path(__file__).resolve().parents[2] / "docs"
FIRST, ADMINISTER, JOIN = (block.text for block in guide.examples_of("test_production_guide"))
SHARD = data.content(1, 100_000)


class Host:
    """A host of the guide. `weir init` gets its directories and its port, and `systemctl` runs the unit's command."""

    def __init__(self, base, number, origin):
        self.base, self.address, self.port = base / f"host{number}", f"127.0.37.{number}", free_port(3)
        self.node, self.origin = None, origin
        for disk in "01":
            (self.base / "disks" / disk).mkdir(parents=True)

    def localized(self, text):
        text = re.sub(r"(?<![\w.])/(disks|etc/weir|var/lib/weir)", rf"{self.base}/\1", text)
        text = re.sub(r"weir\d\.example\.com", self.address, text).replace(":8080", f":{self.port}")
        own = f"--config-dir {self.base}/etc/weir --dir {self.base}/var/lib/weir --port {self.port}"
        return text.replace("weir init", f"weir init {own}").replace("--bucket s3:", f"--origin {self.origin.url} --bucket s3:")

    def shell(self, script):
        return subprocess.run(["bash", "-euc", self.localized(script)], cwd=self.base, text=True, capture_output=True,
                              stdin=subprocess.DEVNULL, env={**os.environ, **ORIGIN_KEYS, "PATH": search_path()}, check=False)

    def run(self, script):
        before, starts, after = script.partition("systemctl enable --now weir\n")
        done = self.shell(before)
        assert done.returncode == 0, done.stdout + done.stderr
        if starts:
            command = re.search(r"ExecStart=\S+ (.*)", (DOCS / "deploy/weir.service").read_text())[1]
            with open(self.base / "log", "wb") as log:
                self.node = subprocess.Popen([binary(), *shlex.split(self.localized(command)), "--no-pin"], stderr=log)
            wait_for(lambda: self.shell(ADMINISTER.splitlines()[0] + "\nweir ls").returncode == 0)
        return done.stdout + (self.run(after) if after else "")

    def as_administrator(self, script):
        return self.run(ADMINISTER.splitlines()[0] + "\n" + script)


@pytest.fixture
def hosts(tmp_path, origin):
    origin.make("datasets")
    assert requests.put(f"{origin.url}/datasets/train/shard-000.tar", data=SHARD, timeout=60).ok
    made = [Host(tmp_path, number, origin) for number in (1, 2, 3)]
    yield made
    for node in (host.node for host in made if host.node):
        node.kill()
        node.wait()


def test_from_a_bucket_and_disks_to_a_cluster(hosts, origin):
    first, *others = hosts
    # The package brings this file.
    (first.base / "etc/weir").mkdir(parents=True)
    shutil.copy(DOCS / "deploy/weir.toml", first.base / "etc/weir")
    assert len(FIRST.splitlines()) <= 4, "five commands with the installation"
    assert "weir init --join" in first.run(FIRST)
    assert (first.base / "shard-000.tar").read_bytes() == SHARD
    assert "shard-000.tar" in first.as_administrator("weir ls --cached s3://datasets")
    gets, as_reader = origin.counts()["get_total"], FIRST.splitlines()[2] + "\n"
    link = first.run(as_reader + f"weir presign --endpoint https://{first.address}:8080 s3://datasets/train/shard-000.tar")
    assert requests.get(link.strip(), verify=first.base / "etc/weir/ca.crt", timeout=60).content == SHARD
    assert origin.counts()["get_total"] == gets
    assert "the user reader may not write objects" in first.shell(as_reader + "aws s3 cp shard-000.tar s3://datasets/x").stderr
    assert "shard-000.tar" in first.run(as_reader + "weir ls s3://datasets/train/; weir get s3://datasets/train/shard-000.tar again")
    assert (first.base / "again").read_bytes() == SHARD
    old = (first.base / "etc/weir/tls.crt").read_text()
    serial = first.run("openssl x509 -noout -serial -in /etc/weir/tls.crt")
    first.run("weir certificate renew --config-dir /etc/weir")
    assert first.run("openssl x509 -noout -serial -in /etc/weir/tls.crt") != serial
    wait_for(lambda: ssl.get_server_certificate((first.address, first.port)) != old)
    assert "AWS_SECRET_ACCESS_KEY=" in first.run(ADMINISTER)
    public = {file.name for file in (first.base / "etc/weir").iterdir() if file.stat().st_mode & 0o077}
    assert public <= {"ca.crt", "tls.crt", "weir.toml.example"}

    for host in others:
        shutil.copytree(first.base / "etc/weir", host.base / "first-host")
        assert "omit --replace" in host.shell(JOIN.replace("--join", "--replace removed --join")).stderr
        host.run(JOIN)
    first.as_administrator("weir create ais://new")
    assert re.search(r"ec.enabled\s+true", others[1].as_administrator("weir bucket props show ais://new"))
    assert re.search(r"ec.enabled\s+false", first.as_administrator("weir bucket props reset s3://datasets; weir bucket props show s3://datasets"))
    assert "this host has a node" in first.shell(FIRST.splitlines()[0]).stderr


def test_the_load_tools_take_the_variables_of_s3_clients(hosts):
    first, second, _ = hosts
    first.run("\n".join(FIRST.splitlines()[:2]) + "\n")
    shutil.copytree(first.base / "etc/weir", second.base / "first-host")
    second.run(JOIN)
    as_reader = FIRST.splitlines()[2] + "\n"
    bench = 'weir bench --endpoint "$AWS_ENDPOINT_URL" --json --disks 1 --duration 300ms --sizes 4KiB,256KiB --space 2MiB --depth 2'
    assert "the key of a user with --admin" in first.shell(as_reader + bench).stderr
    assert "name each node" in first.shell(as_reader + 'weir load get --bucket b --spread --endpoint "$AWS_ENDPOINT_URL"').stderr
    key = re.findall(r"AWS_\w+=\S+", first.as_administrator("weir user add ann --admin; weir key create ann; weir create ais://data"))
    as_ann = f"{as_reader}export {' '.join(key)}\n"
    assert len(json.loads(first.run(as_ann + bench))["points"]) == 4
    assert len(json.loads(first.as_administrator(bench.replace("AWS_ENDPOINT_URL", "WEIR_ENDPOINT")))["points"]) == 4
    assert "weir-bench" not in first.as_administrator("weir ls")

    load = "weir load mixed --bucket data --size 1KiB-600KiB --names 40 --prefill --verify --operations 120 -c 4 --json -"
    of_s3 = f'{load} --api s3 --spread --endpoint "$AWS_ENDPOINT_URL"'
    for said, nodes in [(first.run(as_ann + of_s3), 2), (first.as_administrator(load), 1)]:
        report = json.loads(said)
        assert (report["requests"], report["errors"], len(report["endpoints"])) == (120, 0, nodes), report["errors_by_kind"]
    assert "in AIS_CLIENT_CA" in first.shell(f"{as_ann}unset AWS_CA_BUNDLE\n{of_s3.replace('--spread', '')}").stderr


@pytest.mark.parametrize("wrong, right, cause", [
    ("s3://mistyped", "s3://datasets", "mistyped"),
    ("/disks/7", "/disks/1", "mount the disk first"),
    ("--disk /disks/0", "--disk /disks/1", "twice"),
    ("s3://datasets --user 'a b'", "s3://datasets", "a b"),
    ("--host 192.0.2.1", "--host weir1.example.com", "192.0.2.1, which is no address of this host"),
    ("--host weir1.example.com --address 192.0.2.1", "--host weir1.example.com", "listen on 192.0.2.1"),
    ("--host https://weir1.example.com", "--host weir1.example.com", "without a scheme or a port"),
    ("--host weir1.example.com:8080", "--host weir1.example.com", "without a scheme or a port"),
])
def test_a_wrong_answer_leaves_no_file(hosts, wrong, right, cause):
    done = hosts[0].shell(FIRST.splitlines()[0].replace(right, wrong))
    assert done.returncode == 1 and cause in done.stderr, done.stderr
    assert not [path for path in hosts[0].base.rglob("*") if path.is_file()]


@pytest.mark.parametrize("disks", ["{0}/0, '{0}/1'", "{0}/0,{0}/1", "{0}/*", "~/disks/0 ~/disks/[1-9]"])
def test_init_takes_disks_as_people_type_them_and_asks_again(hosts, disks):
    host, (terminal, end) = hosts[0], os.openpty()
    answers = ['"/open', f"{host.base}/absent", "/ /", disks.format(host.base / "disks"),
               f"https://{host.address}", host.address, "gs://b", ""]
    os.write(terminal, "".join(f"{answer}\n" for answer in answers).encode())
    command = [binary(), *shlex.split(host.localized("weir init"))[1:]]
    done = subprocess.run(command, stdin=end, stderr=end, stdout=subprocess.PIPE, env=os.environ | {"HOME": str(host.base)}, check=False)
    os.close(end)
    shown = b""
    with open(terminal, "rb", buffering=0) as screen, contextlib.suppress(OSError):
        while more := screen.read(4096):
            shown += more
    assert done.returncode == 0, shown
    for cause in (b"quotation mark", b"mount the disk", b"twice", b"without a scheme", b"expected an s3://"):
        assert cause in shown
    assert re.findall(r"/disks/(\d)", (host.base / "etc/weir/weir.toml").read_text()) == ["0", "1"]


def test_init_redirects_only_the_networks_that_it_is_given(hosts):
    init = FIRST.splitlines()[0]
    assert "10.0.0.0/8" in hosts[0].shell(f"{init} --redirect-network 10.0.0.1/8").stderr
    for host, flags in zip(hosts[:2], ("--redirect-network 10.0.0.0/8", ""), strict=True):
        host.run(f"{init} {flags}")
        assert ('[redirect]\nnetworks = ["10.0.0.0/8"]' in (host.base / "etc/weir/weir.toml").read_text()) == bool(flags)


def test_init_tells_how_to_undo_an_immutable_bucket(hosts):
    first = hosts[0]
    said = first.run(FIRST.splitlines()[0] + " --immutable\nsystemctl enable --now weir\n")
    [undo] = [line for line in said.splitlines() if "--immutable" in line]
    assert "immutable" in first.as_administrator("weir cache")
    first.as_administrator(undo)
    assert "immutable" not in first.as_administrator("weir cache")
