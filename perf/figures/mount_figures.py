"""The CPU time of reads through `weir mount`, beside local files, plain GETs and other mounts. `python perf/page mount` runs it."""

import contextlib
import os
import pathlib
import shutil
import subprocess
import sys
import time

import pytest
from harness import data
from harness.figures import save_result, scale
from harness.losses import until
from harness.mount import Mount, needs_fuse
from harness.node import Node, weir

SMALL, SMALL_BYTES, LARGE, LARGE_BYTES = scale(300, trial=20), 100_000, 2, scale(64, trial=2) << 20
ROUNDS = scale(3, trial=1)
# From the seconds of a pass to microseconds for a small file, and to milliseconds for a GiB of large ones.
UNITS = {"small": 1e6 / SMALL, "large": 1e3 * (1 << 30) / (LARGE * LARGE_BYTES)}
KEY, SECRET = "WEIRFIGURES", "the secret of the figures"
SETS = {"small": [f"{n:05}" for n in range(SMALL)], "large": [str(n) for n in range(LARGE)]}
RCLONE = "rclone mount :s3:data {dir} --s3-provider Other --s3-endpoint {url} --s3-env-auth --read-only --use-server-modtime " \
         "--no-checksum --attr-timeout 1h --dir-cache-time 1h"
S3FS = "s3fs data {dir} -f -o url={url},use_path_request_style,ro,stat_cache_expire=3600"
PEERS = {
    "s3fs": S3FS,
    "s3fs, cached": S3FS + ",use_cache={cache},kernel_cache",
    "rclone": RCLONE,
    "rclone, cached": RCLONE + " --vfs-cache-mode full --cache-dir {cache}",
}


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


def start_node(undo, base, files, socket):
    node = Node(base, mountpaths=1, shards=1, keys=[(KEY, SECRET)], tokens=True, spin_us=0, mount_socket=socket)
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


@needs_fuse
@pytest.mark.timeout(3600)
def test_reads_through_a_mount(tmp_path, monkeypatch):
    files, socket = tmp_path / "files", tmp_path / "socket"
    make_files(files)
    monkeypatch.setenv("WEIR_TOKEN", "")
    key = {"WEIR_TOKEN": "", "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
    with contextlib.ExitStack() as undo:
        node = start_node(undo, tmp_path / "node", files, socket)
        token = node.token()
        command = [sys.executable, pathlib.Path(__file__).with_name("mount_reader.py")]
        meter = Meter(undo.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)))
        for round_ in range(ROUNDS):
            for kind, names in SETS.items():
                meter.measure(f"files {kind}", "read", files / kind, names)
            for kind, names in SETS.items():
                for case in ["warm"] * (1 if round_ else 3) + [f"http get {kind}"]:
                    meter.measure(case, "get", f"{node.url}/s3/data/{kind}#{token}", names, [node.pid])
            with Mount("ais://data", tmp_path / "mount", "--endpoint", node.url, "--no-passthrough", environment=key) as mount:
                meter.epochs("http", mount.dir, [node.pid, *mount.processes()])
            flags = ["--endpoint", node.url, "--socket", socket]
            with Mount("ais://data", tmp_path / "mount", *flags, "--immutable", environment=key) as mount:
                meter.epochs("immutable", mount.dir, [node.pid, *mount.processes()])
            with Mount("ais://data", tmp_path / "mount", *flags, environment=key) as mount:
                meter.epochs("local", mount.dir, [node.pid, *mount.processes()])
            for name in PEERS:
                with peer_mount(name, tmp_path, node) as (place, pid):
                    meter.epochs(name, place, [node.pid, pid])
    del meter.seconds["warm"]
    save_result({case: [each * UNITS["small" if "small" in case else "large"] for each in rounds]
                 for case, rounds in meter.seconds.items()})
