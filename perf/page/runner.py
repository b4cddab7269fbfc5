"""Builds the programs, and runs one benchmark at a time."""

import datetime
import json
import mmap
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from typing import Any

from benchmark import Benchmark, Failure
from harness.node import ROOT
from pages import PAGES, RESULTS

TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
# A trial may run on a busy machine.
TRIAL_SECONDS_MAX = 900
CLEANUP_SECONDS_MAX = 60
PIECE_BYTES = 256 << 20


def build_package() -> pathlib.Path:
    written = [f":!{path}" for path in [RESULTS, *PAGES]]
    if subprocess.run(["git", "diff", "--quiet", "HEAD", "--", *written], cwd=ROOT).returncode:
        raise Failure("the results name a commit: commit your changes first")
    subprocess.run(["cargo", "xtask", "package", "archive"], cwd=ROOT, check=True)
    return TARGET / subprocess.check_output(["rustc", "--print", "host-tuple"], cwd=ROOT, text=True).strip() / "dist/weir"


def build_weir_perf() -> pathlib.Path:
    """A debug build will do, because `weir load` sends all measured requests."""
    subprocess.run(["cargo", "build", "--locked", "--package", "weir-perf"], cwd=ROOT, check=True)
    return TARGET / "debug/weir-perf"


@dataclass
class Runner:
    weir: pathlib.Path
    weir_perf: pathlib.Path
    is_trial: bool
    held: list[mmap.mmap] = field(default_factory=list)
    seconds_max: int = TRIAL_SECONDS_MAX

    def run(self, benchmark: Benchmark) -> dict[str, Any]:
        line, began = f"{benchmark.command} {benchmark.trial if self.is_trial else benchmark.full}".strip(), time.monotonic()
        print(f"{benchmark.name}: {line}", flush=True)
        if not self.is_trial:
            self.seconds_max = benchmark.seconds_max
            self.leave_memory(benchmark.memory_gib << 30)
        program, *words = line.split()
        with tempfile.TemporaryDirectory(prefix="weir-page-", dir="/var/tmp") as scratch:
            data = (self.by_pytest if program == "pytest" else self.by_weir_perf)(words, pathlib.Path(scratch))
        return {"command": line, "date": str(datetime.date.today()), "seconds": round(time.monotonic() - began), "data": data}

    def leave_memory(self, size: int) -> None:
        """Occupies the rest, as perf/src/rig/memory.rs does. Keeping it between benchmarks saves half a minute for each."""
        available = int(pathlib.Path("/proc/meminfo").read_text().split("MemAvailable:")[1].split()[0]) << 10
        pieces = max(0, len(self.held) + (available - size) // PIECE_BYTES)
        del self.held[pieces:]
        while len(self.held) < pieces:
            self.held.append(piece := mmap.mmap(-1, PIECE_BYTES, flags=mmap.MAP_PRIVATE))
            piece.madvise(mmap.MADV_HUGEPAGE)
            piece[:: mmap.PAGESIZE] = bytes(PIECE_BYTES // mmap.PAGESIZE)

    def by_weir_perf(self, words: list[str], scratch: pathlib.Path) -> Any:
        try:
            self.call([self.weir_perf, *words, "--weir", self.weir, "--reports", scratch, "--base", scratch / "base"], {})
        finally:
            # Leftovers of a failure would stop the next benchmark.
            self.call([self.weir_perf, "clean", "--base", scratch / "base"], {})
        [report] = scratch.glob("*/data.json")
        return json.loads(report.read_text())["rows"]

    def by_pytest(self, words: list[str], scratch: pathlib.Path) -> Any:
        result = scratch / "result.json"
        variables = {"WEIR_BIN": str(self.weir), "WEIR_PERF": str(self.weir_perf), "WEIR_RESULT": str(result),
                     "WEIR_SHORT": "1" if self.is_trial else ""}
        self.call([sys.executable, "-m", "pytest", *words, "-rs", "--tb=short", "--basetemp", scratch / "t"], variables)
        if not result.exists():
            raise Failure("pytest has skipped the benchmark")
        return json.loads(result.read_text())

    def call(self, command: list[str | pathlib.Path], variables: dict[str, str]) -> None:
        # Otherwise a mount namespace that another program creates meanwhile would keep the disks busy.
        private = ["unshare", "--mount", *map(str, command)]
        child = subprocess.Popen(private, cwd=ROOT, env=os.environ | variables, stdin=subprocess.DEVNULL, process_group=0)
        try:
            if child.wait(self.seconds_max):
                raise Failure(f"{command[0]} ended with status {child.returncode}")
        finally:
            if child.poll() is None:
                # Both programs stop their servers and unmount their disks on this signal.
                os.killpg(child.pid, signal.SIGINT)
                try:
                    child.wait(CLEANUP_SECONDS_MAX)
                except subprocess.TimeoutExpired:
                    os.killpg(child.pid, signal.SIGKILL)
