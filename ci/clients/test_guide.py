"""The examples of docs/guide that need one or two nodes, run as they are printed. Every other example must be in another test."""

import os
import re
import shutil
import signal
import subprocess
import sys

import pytest
from harness import guide
from harness.node import search_path
from harness.ports import free_port
from harness.programs import aws_environment, program
from harness.readers import wait_for
from harness.wire import once

# The examples that no test of this directory runs, by their first words.
NOT_RUN = {
    "cargo playground": "it builds the program",
    "mkfs.xfs": "it needs root, and erases a block device",
    "jq '": "it needs podman: ci/xtask/machine/test_machine.py runs it in a virtual machine",
}
# The sections of each scene in the order in which they run, and a pattern of each one's output.
FIRST_STEPS = {"The command line": r"^hello$.*shard-001\.tar"}
CLIENTS = [r"shard-031\.bin", "from boto3", r"shard-031\.bin", "32 objects.*from the SDK"]
CACHE = {
    "Read-through": r"here +shard-000\.bin|shard-000\.bin[^\n]* here",
    "Prefetching": "copied",
    "Eviction": r"lru\.enabled +true",
    "Cache rules": "pin",
    "TTL and revalidation": "immutable.*max-age 5m.*every read revalidates",
    "Bucket aliases": r"shard-002\.bin",
}
ACCESS = {
    "Users and permissions": "ann.*backup",
    "Access keys": "AWS_SECRET_ACCESS_KEY=",
    "Tokens": "^eyJ",
    "Bucket policies": "policy set",
    "Lifecycle rules": "lifecycle rules set",
    "CORS": "(?i:cors).* set",
    "Browser uploads (presigned POST)": "^204$",
    "Quotas": "ais://scratch",
    "Rate limits": "ann +500",
}
INSTALL = {"Checking a configuration": "valid"}
DISKS = {
    "Adding and removing disks": "disks/2",
    "Disk failures": "disks/1",
    "Full disks": "worked on.*worked on",
}
MONITORING = {"Cluster status and logs": "logs/", "Prometheus": ""}
PROTECTION = {"Mirroring and scrubbing": "precious", "Protected buckets": "ec-encode"}
OWN = [("start", ["Playground", *FIRST_STEPS, "S3 clients", "AIS clients"]), ("cache", CACHE), ("access", ACCESS),
       ("install", INSTALL), ("disks", DISKS | PROTECTION), ("monitoring", MONITORING)]
KEY, SECRET = "operator", "the operator's secret"


class Terminal:
    """Runs examples in a directory. `places` maps the paths and addresses of the guide to those of the test."""

    def __init__(self, directory, url, places=(), **variables):
        self.directory, self.places = directory, {"http://127.0.0.1:8080": url, **dict(places)}
        own = {"PATH": search_path(), "WEIR_ENDPOINT": url, "AWS_ENDPOINT_URL": url}
        self.environment = aws_environment(KEY, SECRET) | own | variables
        # Debian's rclone refuses this variable.
        self.environment.pop("AWS_CA_BUNDLE", None)

    def run(self, text, language="sh"):
        text = re.sub("|".join(map(re.escape, self.places)), lambda found: str(self.places[found[0]]), text)
        command = [sys.executable, "-c", text] if language == "python" else ["bash", "-euo", "pipefail", "-c", text]
        done = subprocess.run(command, cwd=self.directory, env=self.environment, text=True, stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300)
        assert done.returncode == 0, f"{text}\n{done.stdout}"
        return done.stdout

    def follow(self, page, scene, special=()):
        """Runs the sections of a scene. A function in `special` gets the examples of its section, and returns their output."""
        for heading, pattern in scene.items():
            blocks = guide.examples(page, [heading])
            if heading in special:
                printed = special[heading](*(block.text for block in blocks))
            else:
                printed = "".join(self.run(block.text, block.language) for block in blocks)
            assert re.search(pattern, printed, re.M | re.S), f"{heading}:\n{printed}"


def test_every_example_is_in_a_test():
    in_tests = [block for page, headings in [*OWN, *guide.SECTIONS.values()] for block in guide.examples(page, headings)]
    others = [block.text for page in guide.PAGES.glob("*.md") for block in guide.examples(page.stem) if block not in in_tests]
    assert [text for text in others if not text.startswith(tuple(NOT_RUN))] == []
    assert len(others) == len(NOT_RUN)


@pytest.fixture(scope="module")
def playground(tmp_path_factory):
    """A terminal beside the playground, after the first steps."""
    directory, port = tmp_path_factory.mktemp("playground"), free_port()
    terminal, log = Terminal(directory, f"http://127.0.0.1:{port}"), directory / "log"
    [start] = guide.examples("start", ["Playground"])
    with open(log, "wb") as output:
        process = subprocess.Popen(["sh", "-c", f"exec {start.text.strip()} --port {port} --shards 1"], cwd=directory,
                                   env=terminal.environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        wait_for(lambda: process.poll() is not None or re.search("cold.*warm", log.read_text(), re.I | re.S))
        assert process.poll() is None, log.read_text()
        terminal.follow("start", FIRST_STEPS)
        yield terminal
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(60)


def test_the_first_steps(playground):
    assert (playground.directory / "again/a/shard-001.tar").read_text() == "1\n"
    assert playground.run("weir get ais://mine/hello2.txt -") == "hello\n"


@pytest.mark.parametrize("example, pattern", list(zip(guide.examples("start", ["S3 clients", "AIS clients"]), CLIENTS, strict=True)),
                         ids=["aws", "boto3", "rclone", "aistore"])
def test_a_client(playground, example, pattern):
    for name in re.findall("^(aws|rclone) ", example.text, re.M):
        program(name)
    assert re.search(pattern, playground.run(example.text, example.language), re.S)


def test_the_cache(playground):
    playground.follow("cache", CACHE)
    assert len(re.findall(r"shard-\d+\.bin", playground.run("weir ls ais://imported"))) == 32


@pytest.fixture
def host(start, tmp_path):
    """A node with credentials, and its operator's terminal."""
    disks = tmp_path / "disks"
    node = start("guide", tokens=True, keys=[(KEY, SECRET)], mountpath_dirs=[disks / "0", disks / "1"])
    places = {"/var/lib/weir": node.state, "/etc/weir/weir.toml": node.config, "/disks": disks, "/etc/prometheus": tmp_path,
              "chown prometheus": f"chown {os.getuid()}"}
    yield node, Terminal(tmp_path, node.url, places, WEIR_TOKEN=node.token())
    node.stop()


def test_access(host):
    _, terminal = host
    terminal.run("for name in data backup; do weir create ais://$name; done")

    def keys(text):
        making, using = re.split(r"^(?=.*KEY_ID +-)", text, maxsplit=1, flags=re.M)
        printed = terminal.run(making)
        return printed + terminal.run(using.replace("KEY_ID", re.search(r"AWS_ACCESS_KEY_ID=(\w+)", printed)[1]))

    def form(text):
        browser = 'import requests\nprint(requests.post(form["url"], form["fields"], files={"file": ("a.txt", "sent")}).status_code)'
        return terminal.run(text + browser, "python")

    terminal.follow("access", ACCESS, {"Access keys": keys, "Browser uploads (presigned POST)": form})
    assert terminal.run("weir get ais://data/inbox/a.txt -") == "sent"


def test_operations(host, tmp_path):
    node, terminal = host

    def exchange(text):
        terminal.run("mkdir /disks/2; weir create -p mirror.enabled=true ais://precious; echo kept | weir put - ais://precious/object")
        return terminal.run(text)

    def replace(give_up, attach):
        printed = terminal.run(give_up)
        shutil.rmtree(tmp_path / "disks/1")
        (tmp_path / "disks/1").mkdir()
        return printed + terminal.run(attach)

    terminal.follow("install", INSTALL)
    terminal.follow("disks", DISKS, {"Adding and removing disks": exchange, "Disk failures": replace})
    terminal.follow("monitoring", MONITORING)
    assert terminal.run("weir get ais://precious/object -") == "kept\n"
    token = (tmp_path / "weir.token").read_text().strip()
    assert once(node.port, "GET", "/metrics", headers=[("Authorization", f"Bearer {token}")]).status == 200


def test_protection(assemble, tmp_path):
    terminal = Terminal(tmp_path, assemble("guide-pair", hosts=2).url)
    terminal.follow("disks", PROTECTION)
    assert re.search(r"ec\.enabled +true.*mirror\.enabled +true|mirror\.enabled +true.*ec\.enabled +true",
                     terminal.run("weir bucket props show ais://precious"), re.S)
