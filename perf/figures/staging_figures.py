"""Three epochs of an ImageFolder job on four hosts: under `weir run`, and after a copy to each host's disk.

`python perf/page staging` runs it. It takes minutes, so each case is measured once.
"""

import contextlib
import http.client
import io
import pathlib
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from faults import OUTSIDE, Host, Site, site
from harness import runs
from harness.figures import save_result, scale
from harness.file_server import FileServer
from harness.programs import program
from PIL import Image

HOSTS, FILES, CLASSES, EPOCHS = 4, scale(20_000, trial=400), scale(100, trial=4), 3
DIRECTORY_MS, BUCKET_MS = 5, 50
JOB = pathlib.Path(__file__).with_name("image_job.py")
# The command of a host, by its rank.
Command = Callable[[int], Sequence[object]]


def jpeg(seed: int) -> bytes:
    """It has the size of an image of ImageNet that was scaled to 256 pixels."""
    coarse, file = Image.frombytes("RGB", (85, 64), random.Random(seed).randbytes(85 * 64 * 3)), io.BytesIO()
    coarse.resize((341, 256), Image.Resampling.BICUBIC).save(file, "JPEG", quality=80)
    return file.getvalue()


def fill(directory: pathlib.Path, at: Site) -> int:
    """Writes the same files to the directory and to the bucket, and returns their bytes."""
    images, size = [jpeg(seed) for seed in range(61)], 0
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", at.origin.port)) as origin:
        for number in range(FILES):
            key, image = f"class{number % CLASSES:03}/{number:08}.jpg", images[number % len(images)]
            (directory / key).parent.mkdir(parents=True, exist_ok=True)
            size += (directory / key).write_bytes(image)
            origin.request("PUT", f"/remote/{key}", image)
            assert (response := origin.getresponse()).status == 200, response.read()
            response.read()
    return size


def finish(ranks: list[subprocess.Popen[str]]) -> None:
    """All programs end together, because each run waits for those of the other hosts."""
    with ThreadPoolExecutor(HOSTS) as threads:
        list(threads.map(subprocess.Popen.communicate, ranks))
    assert [rank.returncode for rank in ranks] == [0] * HOSTS


class Hosts:
    def __init__(self, at: Site) -> None:
        self.at, self.all = at, [Host(at) for _ in range(HOSTS)]
        self.disks = [host.disk.path / "job" for host in self.all]

    def start(self, command: Command) -> list[subprocess.Popen[str]]:
        env = runs.variables(f"http://{OUTSIDE}:{self.at.origin.port}", self.at.memory, PYTHONWARNINGS="ignore")
        return [subprocess.Popen([*host.enter, *map(str, command(rank))], env=env, cwd=self.at.memory, text=True, stdin=subprocess.PIPE,
                                 stdout=subprocess.PIPE) for rank, host in enumerate(self.all)]

    def erase(self) -> None:
        for disk in filter(pathlib.Path.exists, self.disks):
            shutil.rmtree(disk)

    def copy(self, command: Command) -> float:
        self.erase()
        began = time.monotonic()
        finish(self.start(command))
        return time.monotonic() - began

    def train(self, path: Callable[[int], object], before: Command = lambda _: [], epochs: int = EPOCHS) -> list[float]:
        """The seconds until all ranks are ready, and those of each epoch. The first one includes the listing."""
        times = [time.monotonic()]
        ranks = self.start(lambda rank: [*before(rank), sys.executable, JOB, path(rank), rank, HOSTS])
        for epoch in range(epochs + 1):
            for rank in ranks if epoch else []:
                print(file=rank.stdin, flush=True)
            assert sum(int(rank.stdout.readline()) for rank in ranks if rank.stdout) == (FILES if epoch else 0)
            times.append(time.monotonic())
        finish(ranks)
        return [end - start for start, end in zip(times, times[1:], strict=False)]

    def train_with_weir(self, source: object, before: Command = lambda _: []) -> list[float]:
        self.erase()
        flags = ["--hosts", HOSTS, "--job", "train", "--mount", f"{source}=data", "--immutable", source, "--prefetch", source]
        return self.train(lambda _: "data", lambda rank: [*before(rank), *runs.command(flags=["--disk", self.disks[rank], *flags])])


def test_beside_a_copy_to_local_disk(tmp_path: pathlib.Path) -> None:
    with site(tmp_path) as at:
        hosts, nfs = Hosts(at), at.memory / "nfs"
        size, server = fill(at.memory / "files", at), FileServer(tmp_path, at.memory / "files", DIRECTORY_MS)
        at.origin.set(far_ms=BUCKET_MS)
        nfs.mkdir()

        def on_nfs(work: Callable[[Command], object]) -> object:
            """Each host has its own mount at the same path, and nothing in the kernel's caches."""
            with contextlib.ExitStack() as mounts:
                own = [mounts.enter_context(server.mounted(at.memory / f"nfs{rank}")) for rank in range(HOSTS)]
                server.counts()
                return work(lambda rank: ["unshare", "--mount", "sh", "-c", f'mount --bind {own[rank]} {nfs} && exec "$@"', "sh"])

        result = {"bytes": size, "directory": on_nfs(lambda before: hosts.train_with_weir(nfs, before))}
        result["directory sent"] = server.counts()["bytes"]
        result["direct"] = on_nfs(lambda before: hosts.train(lambda _: nfs, before, epochs=1))
        at.origin.reset()
        result |= {"bucket": hosts.train_with_weir("s3://remote"), "bucket sent": at.origin.counts()["bytes"]}
        s5cmd = [program("s5cmd"), "--log", "error", "--endpoint-url", f"http://{OUTSIDE}:{at.origin.port}"]
        result["s5cmd"] = hosts.copy(lambda rank: [*s5cmd, "cp", "s3://remote/*", f"{hosts.disks[rank]}/"])
        result["local"] = hosts.train(lambda rank: hosts.disks[rank])
        result["aws s3 sync"] = hosts.copy(lambda rank: [program("aws"), "s3", "sync", "--quiet", "s3://remote", hosts.disks[rank]])
        result["cp -r"] = on_nfs(lambda before: hosts.copy(lambda rank: [*before(rank), "cp", "-r", nfs, hosts.disks[rank]]))
        save_result(result)
