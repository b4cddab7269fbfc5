"""A job survives a host that half works, and a busy cluster is not taken for a faulty one.

No duration is asserted. A fault lasts until the calls that began during it have ended, so a call that waits for the repair fails
the test.
"""

import json
import os
import re
import subprocess

import pytest
from faults import MORTAL, site
from gray_calls import KEYS, WrongBytes
from gray_rows import CLIENT, ROWS, is_whole, problems_of, weir_job
from harness.losses import until
from harness.node import binary

pytestmark = pytest.mark.root

# One fault of the data path, of the quorum, and of a disk.
IN_CI = ("data_port", "deaf_leader", "disk_writes_hang")
# This limit only ends a test that hangs. It is below boto3's timeout, whose retry would hide a call that hung.
HANG_SECONDS = 55
SATURATION_SECONDS = int(os.environ.get("WEIR_SATURATION_SECONDS", "600"))
# The lines in a log that tell of a node or disk that leaves service.
MARKS = re.compile("marked offline|out of service|its replicas fail over|transfers leadership|is stalled|has no space for replicas")


def make_rounds(job, count):
    end = job.rounds + count
    until("the job goes on", lambda: job.rounds >= end)


@pytest.mark.parametrize("name", [name if name in IN_CI else pytest.param(name, marks=pytest.mark.big) for name in ROWS])
def test_a_fault_fails_no_call_is_named_and_ends_by_itself(tmp_path, name):
    row = ROWS[name]
    with site(tmp_path) as at:
        job = weir_job(at, row, row.reads)
        healthy, faulty = at.hosts[CLIENT], at.hosts[row.faulty]
        with job.running():
            make_rounds(job, 2)
            read_downloads = job.open_downloads()
            with row.fault(faulty):
                read_downloads()
                job.finish_uploads()
                if row.is_named:
                    problems = until("weir top names the host", lambda: problems_of(healthy.top(), faulty))
                    assert all(problem["action"] for problem in problems)
                make_rounds(job, KEYS if name in IN_CI else 4 * KEYS)
                assert not [call.what for call in job.drain(row.promises, HANG_SECONDS)], "these calls wait for the repair"
            until("the faulty part returns", lambda: is_whole(at), 300)
            make_rounds(job, 2)
        job.finish()
        failed = [str(call) for call in job.calls if isinstance(call.error, WrongBytes) or call.error and row.promises(call)]
        assert not failed, "\n".join(failed[:20])
        assert not [host.address for host in at.hosts if "panicked at" in host.log() or host.restarts and host is not faulty]


def idle_and_all_ticks():
    """Counts the cores that this process may use."""
    own = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    with open("/proc/stat") as stat:
        cores = [list(map(int, fields[:8])) for name, *fields in map(str.split, stat) if name in own]
    return sum(core[3] + core[4] for core in cores), sum(map(sum, cores))


@pytest.fixture
def two_cores():
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(allowed)[:2])
    yield
    os.sched_setaffinity(0, allowed)


def start_load(host, mode, bucket, size, names, connections, *flags):
    at = host.site
    words = [mode, "--api", "s3", "--endpoint", host.url, "--bucket", bucket, "--size", size, "--names", names,
             "--name-prefix", f"{size}/", "--connections", connections, "--timeout", "60s", "--quiet", "--json", "-", *flags]
    environment = {"AWS_ACCESS_KEY_ID": at.key[0], "AWS_SECRET_ACCESS_KEY": at.key[1], "AIS_CLIENT_CA": at.ca}
    load = subprocess.Popen([*MORTAL, binary(), "load", *map(str, words)], env=os.environ | environment, stdout=subprocess.PIPE)
    at.undo.enter_context(load)
    at.undo.callback(load.kill)
    return load


@pytest.mark.big
@pytest.mark.timeout(SATURATION_SECONDS + 600)
def test_saturated_cores_mark_no_node_and_no_disk(tmp_path, two_cores):
    """Nine clients with 312 connections share two cores with all three hosts."""
    with site(tmp_path) as at:
        hosts = at.start_weir()
        mixes = ("protected", "4KiB", 500, 64), ("protected", "4MiB", 16, 8), ("remote", "128KiB", 100, 32)
        for bucket, size, names, _ in mixes:
            fill = start_load(hosts[0], "put", bucket, size, names, 4, "--order", "sequential", "--operations", names)
            assert json.loads(fill.communicate()[0])["errors"] == 0
        before, flags = idle_and_all_ticks(), ("--write-share", 0.3, "--verify", "--duration", f"{SATURATION_SECONDS}s")
        loads = [start_load(host, "mixed", *mix, *flags) for host in hosts for mix in mixes]
        reports = [json.loads(load.communicate()[0]) for load in loads]
        idle, ticks = (now - then for now, then in zip(idle_and_all_ticks(), before, strict=True))
        requests, errors = (sum(report[field] for report in reports) for field in ("requests", "errors"))
        print(f"\n{requests} requests, {errors} errors, cores {1 - idle / ticks:.1%} busy")
        assert not [line for host in hosts for line in host.log().splitlines() if MARKS.search(line)]
        # An overloaded node may ask for a retry, which `weir load` never makes.
        assert not [each for report in reports for each in report["errors_by_kind"] if each["kind"] != "status 503"]
        assert not any(host.restarts for host in hosts) and is_whole(at)
        assert idle < ticks / 10, "the clients did not saturate the cores"
