"""Many readers of one object, through six nodes whose links are slow. Writes the report `hot-objects`."""

import contextlib
import json
import os
import pathlib
import platform
import shutil
import subprocess
import time
import urllib.request

import pytest
from harness import data
from harness.losses import until
from harness.node import ORIGIN_KEYS, ROOT, binary, cpu_seconds
from harness.origin import Origin

NODES, READERS, LINK, SIZE = 6, 24, 25_000_000, 128 << 20
PEERS, CLIENTS = "10.78.1", "10.78.2"
REPORT = ROOT / "perf/reports/hot-objects"
COLOURS = ["#0072b2", "#d55e00", "#009e73", "#666666"]
# These requests go to the test's own namespaces.
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def run(line):
    return subprocess.run(line.split(), check=True, capture_output=True, text=True).stdout.strip()


def lay_cables(undo, prefix):
    """Each node gets a namespace with a cable to the other nodes, and one to the clients and the origin."""
    limit = f"root tbf rate {LINK * 8} burst 256k latency 50ms"
    for bridge in "pc":
        run(f"ip link add {prefix}{bridge} type bridge")
        undo.callback(run, f"ip link del {prefix}{bridge}")
        run(f"ip link set {prefix}{bridge} up")
    run(f"ip addr add {CLIENTS}.1/24 dev {prefix}c")
    for n in range(NODES):
        space = f"{prefix}n{n}"
        run(f"ip netns add {space}")
        undo.callback(run, f"ip netns del {space}")
        run(f"ip -n {space} link set lo up")
        for bridge, net in (("p", PEERS), ("c", CLIENTS)):
            run(f"ip link add {prefix}{bridge}{n} type veth peer name {bridge}0 netns {space}")
            run(f"ip link set {prefix}{bridge}{n} master {prefix}{bridge} up")
            run(f"ip -n {space} addr add {net}.{10 + n}/24 dev {bridge}0")
            run(f"ip -n {space} link set {bridge}0 up")
            run(f"tc -n {space} qdisc add dev {bridge}0 {limit}")
        run(f"tc qdisc add dev {prefix}p{n} {limit}")


def start_node(undo, base, prefix, n, origin):
    for directory in ("state", "disk"):
        (base / f"{directory}{n}").mkdir()
    (base / f"{n}.toml").write_text(f"""
        dir = "{base}/state{n}"
        mountpaths = ["{base}/disk{n}"]
        listen = "{CLIENTS}.{10 + n}:8080"
        intra_control = "{PEERS}.{10 + n}:8081"
        intra_data = "{PEERS}.{10 + n}:8082"
        seeds = {json.dumps([f"{PEERS}.{10 + seed}:8081" for seed in range(3)])}
        join_secret = "{base}/secret"
        shards = 1
        pin = false
        auth = {{ trusted_networks = [{{ network = "{CLIENTS}.0/24", user = "lab", access = "admin" }}] }}
        origins = [{{ provider = "s3", endpoint = "http://{CLIENTS}.1:{origin.port}", region = "us-east-1" }}]""")
    command = ["ip", "netns", "exec", f"{prefix}n{n}", binary(), "serve", "--config", base / f"{n}.toml"]
    node = subprocess.Popen(command, env=os.environ | ORIGIN_KEYS, stderr=undo.enter_context((base / f"{n}.log").open("w")))
    undo.callback(node.wait)
    undo.callback(node.kill)
    return node


def url(node, path):
    return f"http://{CLIENTS}.{10 + node}:8080{path}"


def call(method, path, body=None):
    return DIRECT.open(urllib.request.Request(url(0, path), body, method=method), timeout=60).read()


def measure(prefix, nodes, content, urls):
    """Reads the URLs at once, and compares every byte."""

    def sent(bridge):
        return [int(pathlib.Path(f"/sys/class/net/{prefix}{bridge}{n}/statistics/rx_bytes").read_text()) for n in range(NODES)]

    script = 'curl --silent --show-error --fail --location --noproxy "*" --user-agent ais/curl "$0" | cmp - "$1"'
    begin, before, cpu = time.monotonic(), sent("p"), sum(cpu_seconds(node.pid) for node in nodes)
    readers, samples = [subprocess.Popen(["sh", "-c", script, one, content]) for one in urls], []
    while any(reader.poll() is None for reader in readers):
        samples.append((time.monotonic() - begin, sum(sent("c"))))
        time.sleep(0.05)
    seconds, spaced = time.monotonic() - begin, samples[::10]
    assert [reader.returncode for reader in readers] == [0] * len(urls)
    return {"seconds": round(seconds, 2), "rate": len(urls) * SIZE / seconds,
            "busiest": max(now - then for now, then in zip(sent("p"), before, strict=True)) / SIZE,
            "cpu": sum(cpu_seconds(node.pid) for node in nodes) - cpu,
            "rates": [(round(t, 2), round((b - a) / (t - s))) for (s, a), (t, b) in zip(spaced, spaced[1:], strict=False)]}


def plot(cases):
    end = max(case["seconds"] for case in cases.values())
    parts = ['<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 400" font-family="sans-serif" font-size="12">',
             '<rect width="720" height="400" fill="white"/><text x="60" y="20">MB/s that all clients receive</text>']
    for links in range(NODES + 1):
        y = 340 - links * 48
        parts.append(f'<path d="M60 {y}H700" stroke="#ddd"/><text x="52" y="{y + 4}" text-anchor="end">{links * LINK // 10**6}</text>')
    parts += [f'<text x="{60 + second / end * 640:.0f}" y="358" text-anchor="middle">{second} s</text>'
              for second in range(0, int(end) + 1, 5)]
    for number, (name, case) in enumerate(cases.items()):
        points = " ".join(f"{60 + second / end * 640:.0f},{340 - rate / LINK * 48:.0f}" for second, rate in case["rates"])
        parts.append(f'<polyline points="{points}" fill="none" stroke="{COLOURS[number]}" stroke-width="2"/>')
        parts.append(f'<text x="{60 + number * 165}" y="385" fill="{COLOURS[number]}">{name}</text>')
    return "\n".join([*parts, "</svg>\n"])


def write_report(cases):
    rows = [f"| {name} | {case['rate'] / 1e6:.1f} | {case['rate'] / LINK:.2f} | {case['origin']:.2f} | {case['busiest']:.2f} "
            f"| {case['cpu'] / case['seconds']:.2f} |" for name, case in cases.items()]
    REPORT.mkdir(exist_ok=True)
    (REPORT / "rates.svg").write_text(plot(cases))
    (REPORT / "data.json").write_text(json.dumps(cases) + "\n")
    (REPORT / "report.md").write_text(f"""# Many readers of one object

`pytest perf/figures/hot_figures.py -s`, at commit {run(f"git -C {ROOT} rev-parse --short HEAD")}, \
{pathlib.Path(binary()).parent.name} build, {os.cpu_count()} cores, Linux {platform.release().split("-")[0]}.

{NODES} nodes run in network namespaces. Each has a link of {LINK // 10**6} MB/s to the other nodes, and one to its clients. \
TCP uses {run("sysctl -n net.ipv4.tcp_congestion_control")}. The origin is 50 ms away.
{READERS} readers fetch one object of {SIZE >> 20} MiB at the same time, and compare every byte. S3 readers are spread over the nodes. \
AIS readers all ask one node.
The rate is all bytes by the time until the last reader has ended. Each case runs once.

| case | MB/s | times {LINK // 10**6} MB/s | objects from the origin | objects that the busiest node sent to others | cores of all nodes |
|---|---:|---:|---:|---:|---:|
{chr(10).join(rows)}

![Rates over time](rates.svg)
""")
    print("", *rows, sep="\n")


@pytest.mark.root
def test_many_readers_of_one_object(tmp_path):
    if os.geteuid() or not shutil.which("tc"):
        pytest.skip("needs root and tc")
    prefix, content, cases = f"wh{os.getpid()}", tmp_path / "content", {}
    content.write_bytes(data.content("model", SIZE))
    (tmp_path / "secret").write_text("the secret of a test's cluster\n")
    with contextlib.ExitStack() as undo:
        lay_cables(undo, prefix)
        origin = Origin(also=f"{CLIENTS}.1", delay_ms=50)
        undo.callback(origin.stop)
        origin.make("far", "model", SIZE)
        nodes = [start_node(undo, tmp_path, prefix, n, origin) for n in range(NODES)]
        until("all targets have joined", lambda: len(json.loads(call("GET", "/v1/daemon?what=smap"))["tmap"]) == NODES)
        order = b'{"action":"create-bck","value":{"ec":{"enabled":false},"mirror":{"enabled":false}}}'
        until("the bucket is made", lambda: call("POST", "/v1/buckets/own?provider=ais", order) is not None)
        for name in ("s3", "ais", "alone"):
            until("the object is stored", lambda name=name: call("PUT", f"/s3/own/{name}", content.read_bytes()) is not None)
        for name, urls in {
            "S3, ais:// bucket": [url(n % NODES, "/s3/own/s3") for n in range(READERS)],
            "S3, cold remote bucket": [url(n % NODES, "/s3/far/model") for n in range(READERS)],
            "AIS, ais:// bucket": [url(0, "/v1/objects/own/ais")] * READERS,
            "one reader": [url(0, "/v1/objects/own/alone")],
        }.items():
            origin.reset()
            cases[name] = measure(prefix, nodes, content, urls) | {"origin": origin.counts()["bytes"] / SIZE}
    write_report(cases)
