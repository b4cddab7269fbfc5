"""The CPU time of reads through `weir mount`, beside local files, plain GETs and other mounts. Writes the report `mount`."""

import contextlib
import io
import json
import os
import pathlib
import platform
import shutil
import statistics
import subprocess
import sys
import time

import pytest
from harness import data
from harness.authority import Authority
from harness.figures import RESULT, bar_chart, save_result, scale
from harness.losses import until
from harness.mount import Mount, needs_fuse
from harness.node import ROOT, Node, binary, commit_of, weir

SMALL, SMALL_BYTES, LARGE, LARGE_BYTES = scale(1000, page=300, trial=20), 100_000, 2, scale(256, page=64, trial=2) << 20
IMAGES, ROUNDS, PEER_ROUNDS = 300, scale(5, page=3, trial=1), scale(2, page=3, trial=1)
# From the seconds of a pass to microseconds for a small file, and to milliseconds for a GiB of large ones.
UNITS = {"small": 1e6 / SMALL, "large": 1e3 * (1 << 30) / (LARGE * LARGE_BYTES)}
KEY, SECRET = "WEIRFIGURES", "the secret of the figures"
MODEL = "sentence-transformers/all-MiniLM-L6-v2"
REPORT = ROOT / "perf/reports/mount"
SETS = {"small": [f"{n:05}" for n in range(SMALL)], "large": [str(n) for n in range(LARGE)]}
RCLONE = "rclone mount :s3:data {dir} --s3-provider Other --s3-endpoint {url} --s3-env-auth --read-only --use-server-modtime " \
         "--no-checksum --attr-timeout 1h --dir-cache-time 1h"
S3FS = "s3fs data {dir} -f -o url={url},use_path_request_style,ro,stat_cache_expire=3600"
PEERS = {
    "s3fs": S3FS,
    "s3fs, cached": S3FS + ",use_cache={cache},kernel_cache",
    "rclone": RCLONE,
    "rclone, cached": RCLONE + " --vfs-cache-mode full --cache-dir {cache}",
    "geesefs": "geesefs -f --endpoint {url} --stat-cache-ttl 1h --no-detect -o ro data {dir}",
}
# The title, the case, the baseline and the aim. A baseline that is a tuple stands for the best of these.
AIMS = [
    ("local, large files, read", "local large 2", "files large", 1.1),
    ("local, large files, mmap", "local mmap", "files mmap", 1.1),
    ("local, 100 KB, second epoch, to plain files", "local small 2", "files small", None),
    ("the same, to the best of s3fs and rclone", "local small 2", tuple(f"{peer} small 2" for peer in list(PEERS)[:4]), 0.1),
    ("local, 100 KB, second epoch, `--immutable`, to plain files", "immutable small 2", "files small", None),
    ("network, 100 KB, to a GET", "http small 1", "http get small", 2.5),
    ("the same with HTTPS", "https small 1", "https get small", 2.5),
    ("the same without, to the best peer", "http small 1", tuple(f"{peer} small 1" for peer in PEERS), 1),
    ("network, large files, to a GET", "http large 1", "http get large", 1.7),
    ("the same with HTTPS", "https large 1", "https get large", 1.7),
    ("the same without, to the best peer", "http large 1", tuple(f"{peer} large 1" for peer in PEERS), 1),
    ("local, ImageFolder with decoding", "local images", "files images", 1.15),
    ("local, from_pretrained", "local model", "files model", 1.15),
]


def cpu_seconds(pids):
    """The time of all threads, also of those that have ended, in nanoseconds' resolution."""
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in pids)


class Meter:
    def __init__(self, reader):
        self.reader, self.seconds = reader, {}

    def ask(self, line):
        self.reader.stdin.write(f"{line}\n")
        self.reader.stdin.flush()
        return self.reader.stdout.readline()

    def measure(self, case, way, place, names=(), pids=()):
        self.ask(" ".join([way, str(place), *names]))
        before = cpu_seconds(pids)
        own = float(self.ask(""))
        self.seconds.setdefault(case, []).append(own + cpu_seconds(pids) - before)

    def epochs(self, name, base, pids):
        """Two epochs of each set. A GET needs no listing, so that of a mount does not count."""
        for kind, names in SETS.items():
            assert len([entry.stat() for entry in os.scandir(base / kind)]) == len(names)
            for epoch in (1, 2):
                self.measure(f"{name} {kind} {epoch}", "read", base / kind, names, pids)


def make_files(base):
    for kind, size in [("small", SMALL_BYTES), ("large", LARGE_BYTES)]:
        (base / kind).mkdir(parents=True)
        for name in SETS[kind]:
            (base / kind / name).write_bytes(data.content(kind, size))


def make_images_and_model(base):
    import huggingface_hub
    import numpy
    import PIL.Image

    # Enlarged noise gives a JPEG with the size of one from ImageNet.
    noise, image = numpy.random.default_rng(1).integers(0, 256, (120, 160, 3), dtype="uint8"), io.BytesIO()
    PIL.Image.fromarray(noise).resize((500, 375)).save(image, "JPEG", quality=90)
    for number in range(IMAGES):
        (base / f"images/{number % 3}").mkdir(parents=True, exist_ok=True)
        (base / f"images/{number % 3}/{number}.jpg").write_bytes(image.getvalue())
    (base / "model").mkdir()
    for name in ["config.json", "model.safetensors"]:
        shutil.copy(huggingface_hub.hf_hub_download(MODEL, name), base / "model" / name)


def start_node(undo, base, files, **more):
    node = Node(base, mountpaths=1, shards=1, keys=[(KEY, SECRET)], tokens=True, spin_us=0, **more)
    node.start()
    undo.callback(node.stop)
    os.environ["WEIR_TOKEN"] = node.token()
    weir(node.url, "create", "--replicas", "1", "ais://data")
    for part in files.iterdir():
        weir(node.url, "put", "-r", part, f"ais://data/{part.name}/")
    return node


@contextlib.contextmanager
def peer_mount(name, base, node):
    place, cache = base / "peer", base / "peer-cache"
    for made in (place, cache):
        made.mkdir()
    keys = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "AWSACCESSKEYID": KEY, "AWSSECRETACCESSKEY": SECRET}
    command = PEERS[name].format(dir=place, url=node.url, cache=cache).split()
    variables = {name: value for name, value in os.environ.items() if name != "AWS_CA_BUNDLE"} | keys
    with subprocess.Popen(command, env=variables, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as peer:
        try:
            until(f"the mount of {name}", lambda: os.path.ismount(place), 30)
            yield place, peer.pid
        finally:
            subprocess.run(["umount", "--lazy", place], check=False)
            peer.kill()
    shutil.rmtree(cache)
    place.rmdir()


def ratios(seconds, case, baseline):
    """One ratio for each round."""
    others = [seconds[name] for name in ([baseline] if isinstance(baseline, str) else baseline) if name in seconds]
    return [own / min(theirs) for own, *theirs in zip(seconds[case], *others, strict=False)]


def write_report(seconds):
    def cost(case, each):
        return statistics.median(seconds[case]) * each

    micros, millis = UNITS.values()
    peers = [peer for peer in PEERS if f"{peer} small 1" in seconds]
    mounts = {"local": "Weir, passed through", "immutable": "the same, `--immutable`", "http": "Weir, HTTP", "https": "Weir, HTTPS"}
    mounts |= {peer: peer for peer in peers}
    plain = {"files": "plain files", "http get": "GET, HTTP", "https get": "GET, HTTPS"}
    aims = [f"| {title} | {statistics.median(each):.2f} ({min(each):.2f}-{max(each):.2f}) | {aim or ''} |"
            for title, case, baseline, aim in AIMS for each in [ratios(seconds, case, baseline)]]
    costs = [f"| {title} | {cost(f'{name} small', micros):,.0f} | | {cost(f'{name} large', millis):,.0f} | |"
             for name, title in plain.items()]
    costs += [f"| {title} | " + " | ".join(f"{cost(f'{name} {kind} {epoch}', each):,.0f}"
                                           for kind, each in [("small", micros), ("large", millis)] for epoch in (1, 2)) + " |"
              for name, title in mounts.items()]
    bars = [("plain files", cost("files small", micros)), ("Weir, passed through, second epoch", cost("local small 2", micros)),
            ("GET, HTTP", cost("http get small", micros)), ("Weir, HTTP", cost("http small 1", micros))]
    bars += [(f"{peer}, second epoch", cost(f"{peer} small 2", micros)) for peer in peers]
    versions = [subprocess.run([name, "--version"], capture_output=True, text=True) for name in sorted({p.split(",")[0] for p in peers})]
    versions = "; ".join((done.stdout or done.stderr).splitlines()[0].split(" (")[0] for done in versions)
    commit = commit_of(binary())
    REPORT.mkdir(exist_ok=True)
    (REPORT / "small.svg").write_text(bar_chart("CPU time of all processes for a file of 100 KB, in µs", bars))
    (REPORT / "data.json").write_text(json.dumps({case: [round(each, 5) for each in values] for case, values in seconds.items()}) + "\n")
    newline = "\n"
    (REPORT / "report.md").write_text(f"""# Reads through a mount

`pytest perf/figures/mount_figures.py -s`, at commit {commit}, {pathlib.Path(binary()).parent.name} build, {os.cpu_count()} cores, \
Linux {platform.release().split("-")[0]}. Peers: {versions}.

The figures are the CPU time of the reader, the mount and the node together.
One Python process reads {SMALL:,} files of 100 KB, and {LARGE} of \
{LARGE_BYTES >> 20} MiB in pieces of 1 MiB.
The node is on loopback, has the files in its page cache, and does not poll. Mounts sign with a key, and the GETs carry a token. \
Each round has new mounts, whose listings are not measured.
The images are JPEGs of 500 x 375, and the model is {MODEL}. Both are measured at their second reading.
The peers run in the first two of {ROUNDS} rounds. The tables have medians, and the range of the rounds.

| case | ratio | aim, at most |
|---|---:|---:|
{newline.join(aims)}

| way | 100 KB, µs | second epoch | large, ms/GiB | second epoch |
|---|---:|---:|---:|---:|
{newline.join(costs)}

![CPU time for a small file](small.svg)
""")
    print("", *aims, *costs, sep="\n")


@needs_fuse
@pytest.mark.timeout(3600)
def test_reads_through_a_mount(tmp_path, monkeypatch):
    files, socket = tmp_path / "files", tmp_path / "socket"
    make_files(files)
    if not RESULT:
        make_images_and_model(files)
    authority = Authority(tmp_path)
    for name, value in {"AIS_CLIENT_CA": authority / "ca.pem", "WEIR_TOKEN": "", "OMP_NUM_THREADS": 1, "TQDM_DISABLE": 1}.items():
        monkeypatch.setenv(name, str(value))
    key = {"WEIR_TOKEN": "", "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
    with contextlib.ExitStack() as undo:
        nodes = {"http": start_node(undo, tmp_path / "http", files, mount_socket=socket)}
        if not RESULT:
            nodes["https"] = start_node(undo, tmp_path / "https", files, authority=authority)
        tokens = {scheme: node.token() for scheme, node in nodes.items()}
        command = [sys.executable, pathlib.Path(__file__).with_name("mount_reader.py")]
        meter = Meter(undo.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)))
        for round_ in range(ROUNDS):
            for kind, names in SETS.items():
                meter.measure(f"files {kind}", "read", files / kind, names)
            for scheme, node in nodes.items():
                for kind, names in SETS.items():
                    for case in ["warm"] * (1 if round_ else 3) + [f"{scheme} get {kind}"]:
                        meter.measure(case, "get", f"{node.url}/s3/data/{kind}#{tokens[scheme]}", names, [node.pid])
                with Mount("ais://data", tmp_path / "mount", "--endpoint", node.url, "--no-passthrough", environment=key) as mount:
                    meter.epochs(scheme, mount.dir, [node.pid, *mount.processes()])
            node = nodes["http"]
            flags = ["--endpoint", node.url, "--socket", socket]
            with Mount("ais://data", tmp_path / "mount", *flags, "--immutable", environment=key) as mount:
                meter.epochs("immutable", mount.dir, [node.pid, *mount.processes()])
            with Mount("ais://data", tmp_path / "mount", *flags, environment=key) as mount:
                pids = [node.pid, *mount.processes()]
                meter.epochs("local", mount.dir, pids)
                for way, part in [] if RESULT else [("mmap", "large"), ("images", "images"), ("model", "model")]:
                    for name, base, others in [("files", files, []), ("local", mount.dir, pids)]:
                        for case in ["warm", f"{name} {way}"]:
                            meter.measure(case, way, base / part, SETS["large"], others)
            for name in (name for name in PEERS if round_ < PEER_ROUNDS and shutil.which(name.split(",")[0])):
                with peer_mount(name, tmp_path, node) as (place, pid):
                    meter.epochs(name, place, [node.pid, pid])
    del meter.seconds["warm"]
    if RESULT:
        save_result({case: [each * UNITS["small" if "small" in case else "large"] for each in rounds]
                     for case, rounds in meter.seconds.items()})
    else:
        write_report(meter.seconds)
