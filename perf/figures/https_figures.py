"""The CPU time of signed S3 requests in clusters that `weir init` makes: HTTPS, keys, and TLS between nodes.

    WEIR_BEFORE=path/of/an/older/weir pytest perf/figures/https_figures.py -s

It needs `nginx` and two idle cores, takes seven minutes, and runs only by name. All servers share the first core, and
`weir load` has the last one. The servers take turns in each round. Without WEIR_BEFORE, only nginx is compared.

Aims, of CPU time: a GET costs 0.9 of nginx at 4 KiB and 0.55 above on one host, and no more than nginx from 112 KiB on when
relayed.
"""

import contextlib
import json
import os
import re
import shlex
import subprocess
import time

import pytest
from harness.figures import say
from harness.node import binary, free_port
from harness.programs import program
from harness.readers import wait_for

ROUNDS = int(os.environ.get("WEIR_ROUNDS", "5"))
SECONDS = os.environ.get("WEIR_SECONDS", "2")
# The number of objects of each size, and the connections that request them.
SETS = {"4KiB": (2000, 48), "112KiB": (1000, 48), "8MiB": (96, 12)}
SERVER_CPU, CLIENT_CPU = (str(pick(os.sched_getaffinity(0))) for pick in (min, max))
NGINX = """daemon off; master_process off; pid {home}/pid; error_log {home}/log; events {{}}
http {{
  access_log off; keepalive_requests 100000000; open_file_cache max=10000; output_buffers 1 256k;
  server {{
    listen 127.0.53.1:{port} ssl; root {objects}; ssl_certificate {etc}/tls.crt; ssl_certificate_key {etc}/tls.key;
    ssl_protocols TLSv1.3; ssl_prefer_server_ciphers on; ssl_conf_command Ciphersuites TLS_AES_128_GCM_SHA256;
  }}
}}"""


def serve(running, *command, cpus=SERVER_CPU):
    process = subprocess.Popen(["taskset", "-c", cpus, *map(str, command)], stderr=subprocess.DEVNULL)
    running.callback(process.wait)
    running.callback(process.kill)
    return process.pid


class Servers:
    """Processes that answer the same requests."""

    def __init__(self, pids, flags, environment):
        self.pids, self.flags, self.environment = pids, flags, environment

    def cpu_seconds(self):
        # This is Linux's ID of another process's CPU clock.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def load(self, mode, size, prefix, *flags, connections=None):
        """The CPU time of the servers for each request, in microseconds."""
        names, connections = SETS[size][0], connections or SETS[size][1]
        words = [mode, "--size", size, "--names", names, "-c", connections, "--name-prefix", f"{prefix}{size}-", "--order", "sequential"]
        command = [binary(), "load", *map(str, words), *self.flags, *flags, "--cpu", CLIENT_CPU, "--json", "-"]
        before = self.cpu_seconds()
        report = json.loads(subprocess.run(command, env=self.environment, check=True, stdout=subprocess.PIPE).stdout)
        assert report["errors"] == 0, report["errors_by_kind"]
        return (self.cpu_seconds() - before) / (report["requests"] + report["unfinished"] / 2) * 1e6


def cluster(running, weir, home, hosts, flags=(), cpus=SERVER_CPU, init_flags=()):
    port, first, pids, urls = free_port(3), home / "1/etc", [], []
    for number in range(1, hosts + 1):
        own, address = home / str(number), f"127.0.53.{number}"
        (own / "disk").mkdir(parents=True)
        places = ["--disk", own / "disk", "--config-dir", own / "etc", "--dir", own / "state"]
        role = ["--join", first] if pids else ["--admin", *init_flags]
        command = [weir, "init", "--host", address, "--port", str(port), *places, *role]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        pids.append(serve(running, weir, "serve", "--config", own / "etc/weir.toml", *flags, cpus=cpus))
        urls.append(f"https://{address}:{port}")
        token = subprocess.run([weir, "token", "--dir", own / "state"], check=True, capture_output=True, text=True).stdout.strip()
        as_admin = {**os.environ, "WEIR_ENDPOINT": urls[-1], "WEIR_TOKEN": token, "AIS_CLIENT_CA": str(first / "ca.crt")}
        wait_for(lambda env=as_admin: subprocess.run([weir, "ls"], env=env, capture_output=True, check=False).returncode == 0)
    subprocess.run([weir, "create", "--replicas", "1", "ais://data"], env=as_admin, check=True, stdout=subprocess.DEVNULL)
    client = dict(shlex.split(line)[0].split("=", 1) for line in re.findall("export (.*)", (first / "client.env").read_text()))
    return Servers(pids, ["--api", "s3", "--bucket", "data", "--endpoint", ",".join(urls)], {**os.environ, **client})


def nginx(running, home, objects, etc, environment):
    port = free_port()
    (home / "nginx.conf").write_text(NGINX.format(home=home, port=port, objects=objects, etc=etc))
    pid = serve(running, program("nginx"), "-c", home / "nginx.conf")
    wait_for((home / "pid").exists)
    return Servers([pid], ["--api", "http", "--endpoint", f"https://127.0.53.1:{port}"], environment)


@pytest.fixture(scope="module")
def contenders(tmp_path_factory):
    home, programs = tmp_path_factory.mktemp("https"), {"now": binary(), "before": os.environ.get("WEIR_BEFORE")}
    with contextlib.ExitStack() as running:
        made = {(when, hosts): cluster(running, weir, home / f"{when}{hosts}", hosts)
                for when, weir in programs.items() if weir for hosts in (1, 3)}
        for each in made.values():
            for size, (names, _) in SETS.items():
                each.load("put", size, "", "--operations", str(names))
        # nginx serves the files of the single node. It checks no signature.
        objects = home / "now1/1/disk/@ais/data/%ob"
        wait_for(lambda: len(os.listdir(objects)) == sum(names for names, _ in SETS.values()))
        made["nginx", 1] = nginx(running, home, objects, home / "now1/1/etc", made["now", 1].environment)
        yield made


def compare(contenders, mode, size, prefix):
    rounds = [{name: each.load(mode, size, prefix, "--duration", SECONDS) for name, each in contenders.items()} for _ in range(ROUNDS)]
    for name in contenders:
        say(f"{mode} {size}, {name}: us", (times[name] for times in rounds))
    for own, other in [(("now", hosts), other) for hosts in (1, 3) for other in (("before", hosts), ("nginx", 1))]:
        if other in contenders:
            say(f"{mode} {size}, {own} to {other}", (times[own] / times[other] for times in rounds))


@pytest.mark.parametrize("size", SETS)
def test_get(contenders, size):
    """The objects are in the page cache or in memory. Each is read through one node, so two of three are relayed."""
    for each in contenders.values():
        each.load("get", size, "", "--verify", "--operations", str(3 * SETS[size][0]))
    compare(contenders, "get", size, "")


@pytest.mark.parametrize("size", ["4KiB", "8MiB"])
def test_put(contenders, size):
    compare({name: each for name, each in contenders.items() if name[0] != "nginx"}, "put", size, "new-")


@pytest.mark.skipif("WEIR_BEFORE" not in os.environ, reason="expected a release without shared lanes in WEIR_BEFORE")
def test_shards_share_the_lanes_of_md5(tmp_path):
    """A node has 16 shards on all cores, so most uploads have a shard to themselves. Three uploads share no lanes."""
    flags, cpus = ("--shards", "16", "--no-pin"), ",".join(map(str, os.sched_getaffinity(0)))
    with contextlib.ExitStack() as running:
        now, before = (cluster(running, weir, tmp_path / when, 1, flags, cpus)
                       for when, weir in (("now", binary()), ("before", os.environ["WEIR_BEFORE"])))
        for uploads in (3, 5, 16):
            rounds = [[each.load("put", "8MiB", "", "--duration", SECONDS, connections=uploads) for each in (now, before)]
                      for _ in range(ROUNDS)]
            say(f"put 8MiB, {uploads} uploads, now to before", (own / other for own, other in rounds))
