"""The binary, the machine and the peers of a result."""

import hashlib
import importlib.metadata
import os
import pathlib
import platform
import re
import subprocess

from benchmark import Failure
from harness.node import ROOT, commit_of

PROGRAMS = {
    "fio": "fio --version",
    "nginx": "nginx -v",
    "Traffic Server": "traffic_server --version",
    "s3fs": "s3fs --version",
    "rclone": "rclone version",
    "AWS CLI": "aws --version",
    "s5cmd": "s5cmd version",
    "DuckDB": "duckdb --version",
    "MinIO": '"${MINIO:-minio}" --version',
    "AIStore": 'test -x "${AIS_NODE:?}" && git -C "${AIS_SOURCE:?}" rev-parse --short=9 HEAD',
    "DLIO": 'git -C "${DLIO_SOURCE:?}" rev-parse --short=9 HEAD',
}


def version(name: str) -> str:
    if name not in PROGRAMS:
        return importlib.metadata.version(name)
    done = subprocess.run(PROGRAMS[name], shell=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    found = re.search(r"^[0-9a-f]{9,}$|\d+[.-]\d[\w.-]*", done.stdout)
    if done.returncode or not found:
        raise Failure(f"`{PROGRAMS[name]}` printed {done.stdout.strip()!r}")
    return found[0]


def versions(names: set[str]) -> dict[str, str]:
    """Fails with all missing programs and packages."""
    found, missing = {}, []
    for name in sorted(names):
        try:
            found[name] = version(name)
        except (Failure, importlib.metadata.PackageNotFoundError) as error:
            missing.append(f"{name}: {error}")
    if missing:
        raise Failure("\n  ".join(["peers or clients are missing; perf/METHOD.md lists the requirements", *missing]))
    return found


def source(weir: pathlib.Path, build: str) -> dict[str, str]:
    """Refuses a binary whose commit nobody could build from this history."""
    said = subprocess.check_output([weir, "--version"], text=True).strip()
    commit = commit_of(weir)
    if "debug build" in said and build != "trial":
        raise Failure(f"{weir} is a debug build: expected an optimised one, or --trial")
    if subprocess.run(["git", "-C", ROOT, "merge-base", "--is-ancestor", commit, "HEAD"]).returncode:
        raise Failure(f"expected a build of a commit in this history, got {said!r}")
    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    cpu = model[1].replace("(R)", "") if model else platform.machine()
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return {"commit": commit, "build": build, "sha256": hashlib.sha256(weir.read_bytes()).hexdigest(),
            "machine": f"{os.cpu_count()} cores ({cpu}), {gib:.0f} GiB, Linux {platform.release().split('-')[0]}"}
