"""Watches the processes, disks and logs of the soak test for leaks, crashes and eviction."""

import collections
import contextlib
import json
import os
import pathlib
import re
import statistics
import time

from faults import WeirHost, run
from soak_report import Violation
from soak_site import SoakSite, files_below

# The growth from the second quarter of a run to the last that counts as noise.
TOLERANCES = {"memory MiB": 16, "descriptors": 24, "open objects": 200, "threads": 8,
              "stray files": 8, "index files": 24, "used MiB": 48, "inodes": 300}
# A disk keeps this many empty work files ready.
SPARE_FILES_MAX = 32
CACHE_COUNTERS = {"cache: bytes evicted": "weir_cache_evicted_bytes_total", "cache: bytes hit": "weir_cache_hit_bytes_total"}


def quarters(samples: list[int]) -> list[int]:
    """The median of each quarter."""
    return [statistics.median_low(samples[len(samples) * n // 4 : len(samples) * (n + 1) // 4]) for n in range(4)]


def keeps_growing(samples: list[int], tolerance: int) -> bool:
    """Caches fill in the first quarter. A later step to a level that then holds is no leak either."""
    _, second, third, last = quarters(samples)
    return last - second > tolerance and last - third > tolerance / 4


def process_usage(pid: int) -> dict[str, int]:
    status = {name: int(value) for name, value in re.findall(r"(\w+):\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())}
    links = []
    for descriptor in os.listdir(f"/proc/{pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            links.append(os.readlink(f"/proc/{pid}/fd/{descriptor}"))
    # A node caches open objects and directories, whose changing number would hide a leak of other descriptors.
    objects = sum("/weir/@" in link and not link.endswith(" (deleted)") for link in links)
    return {"memory MiB": (status["RssAnon"] + status["RssShmem"] + status["VmSwap"]) >> 10, "threads": status["Threads"],
            "descriptors": len(links) - objects, "open objects": objects}


def data_files(host: WeirHost) -> list[pathlib.Path]:
    """The files of a disk, without its identity, journals, index, segments and spare work files."""
    files, spares = [], []
    for path in files_below(host.disk.path):
        if ".weir" in path.parts or path.match("%wk/extents.*"):
            continue
        with contextlib.suppress(FileNotFoundError):
            if path.parent.name == "%wk" and not path.stat().st_size:
                spares.append((path.stat().st_mtime, path))
            else:
                files.append(path)
    return files + [path for _, path in sorted(spares)[:-SPARE_FILES_MAX]]


def disk_usage(host: WeirHost) -> dict[str, int]:
    """Every file counts as stray that is no object or sidecar. `check_empty` finds those if they are orphans."""
    files = data_files(host) + files_below(host.state.path)
    volumes = [os.statvfs(volume.path) for volume in (host.disk, host.state)]
    return {"stray files": sum({"%ob", "%nm", "%ck"}.isdisjoint(path.parts) for path in files),
            "index files": len(files_below(host.disk.path / "weir/.weir")),
            "used MiB": sum((volume.f_blocks - volume.f_bfree) * volume.f_frsize for volume in volumes) >> 20,
            "inodes": sum(volume.f_files - volume.f_ffree for volume in volumes)}


class Monitor:
    def __init__(self, soak: SoakSite) -> None:
        self.soak, self.report = soak, soak.report
        self.series: dict[tuple[str, str], list[int]] = collections.defaultdict(list)
        # These processes must last for the whole run.
        self.processes = {"endpoint": soak.endpoint.process.pid, "python": os.getpid()}
        for mount in soak.mounts:
            self.processes |= {f"{mount.dir.name} worker": mount.worker(), f"{mount.dir.name} supervisor": mount.supervisor()}
        self._counters: collections.Counter[tuple[int, str]] = collections.Counter()
        self._log_offsets: collections.Counter[pathlib.Path] = collections.Counter()

    def sample(self) -> None:
        self.check_crashes()
        usage = {name: process_usage(pid) for name, pid in self.processes.items()}
        usage |= {host.address: disk_usage(host) for host in self.soak.hosts[:3]}
        usage["staging"] = {"stray files": len(files_below(self.soak.staging))}
        for subject, values in usage.items():
            for resource, value in values.items():
                self.series[subject, resource].append(value)
        with open(self.soak.at.base / "samples.jsonl", "a") as file:
            print(json.dumps({"time": round(time.time()), **usage}), file=file)
        for host in self.soak.hosts:
            for name, metric in CACHE_COUNTERS.items():
                value = int(host.metric(metric))
                self.report.count(name, value - self._counters[host.process.pid, name])
                self._counters[host.process.pid, name] = value
            # The image would otherwise keep every block that was ever written in memory.
            run("fstrim", "--minimum", "4MiB", host.disk.path)

    def check_crashes(self) -> None:
        for name, pid in list(self.processes.items()):
            if not os.path.exists(f"/proc/{pid}/exe"):
                self.report.add_finding(f"the process '{name}' has ended")
                del self.processes[name]
        for host in self.soak.at.hosts:
            if host.restarts:
                self.report.add_finding(f"{host.address} has crashed {host.restarts} times: see {host.log_path}")
                host.restarts = 0
        for path in self.soak.at.base.glob("*.log"):
            with open(path, "rb") as log:
                log.seek(self._log_offsets[path])
                for line in log:
                    if re.search(b"panicked|is corrupt", line):
                        self.report.add_finding(f"{path.name}: {line.decode(errors='replace').strip()}")
                self._log_offsets[path] = log.tell()

    def check_growth(self) -> None:
        for (subject, resource), samples in self.series.items():
            if keeps_growing(samples, TOLERANCES[resource]):
                self.report.add_finding(f"growth of {subject}, {resource}: {quarters(samples)}")

    def abort_retried_uploads(self) -> None:
        """As at S3, a client that retries the start of an upload leaves one without parts, until it expires after a week."""
        s3 = self.soak.endpoint.s3()
        for upload in s3.list_multipart_uploads(Bucket="remote").get("Uploads", []):
            named, initiated = {"Bucket": "remote", "Key": upload["Key"], "UploadId": upload["UploadId"]}, upload["Initiated"].timestamp()
            # S3 times have whole seconds, and the request may precede the fault.
            if any(began - 2 <= initiated <= ended for began, ended in self.report.event_times) and not s3.list_parts(**named).get("Parts"):
                s3.abort_multipart_upload(**named)
                self.report.count("uploads whose start was retried")

    def check_empty(self, seconds: float) -> None:
        """After all objects are deleted or evicted, their files must go within this time."""
        deadline = time.monotonic() + seconds
        while left := [str(path) for host in self.soak.hosts for path in data_files(host)]:
            if time.monotonic() >= deadline:
                raise Violation(f"{len(left)} stray files, such as {left[:10]}")
            time.sleep(1)

    def summary(self) -> str:
        rows = [(quarters(samples), name) for name, samples in self.series.items() if len(samples) >= 4 and any(samples)]
        return "\n".join("".join(f"{value:6}" for value in values) + "  " + ", ".join(name) for values, name in rows)
