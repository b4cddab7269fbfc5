"""The soak test of `cargo xtask night soak`: paced workloads for an hour, with an event every few minutes.

README.md lists its checks and parameters.
"""

import contextlib
import ctypes
import os
import pathlib
import threading
import time
from collections.abc import Iterator

import pytest
from harness.mount import needs_fuse
from soak_events import EVENTS, RECOVERY_SECONDS, Events, schedule
from soak_monitor import CACHE_COUNTERS, Monitor
from soak_report import Report
from soak_site import SoakSite, soak_site
from soak_workloads import DirectWriter, Jobs, MountCheckpoints, MountEpochs, PackageCheckpoints, PackageEpochs, Workload

pytestmark = [pytest.mark.root, needs_fuse]

SEED = int(os.environ.get("WEIR_SOAK_SEED", "1"))
SECONDS = int(os.environ.get("WEIR_SOAK_SECONDS", "3600"))
INTERVAL_SECONDS = int(os.environ.get("WEIR_SOAK_INTERVAL", "120"))
CHOSEN_EVENTS = os.environ.get("WEIR_SOAK_EVENTS", "").split()
# A fault outlasts the failover, but not the minute for which clients retry.
FAULT_SECONDS = min(30, INTERVAL_SECONDS / 2)
SAMPLE_SECONDS = min(10, INTERVAL_SECONDS / 4)
# Every workload, and eviction, must advance in each such period.
PROGRESS_SECONDS = 300
# In a shorter run, caches are still filling in the second quarter.
GROWTH_SECONDS_MIN = 1800
M_MMAP_THRESHOLD = -3


@contextlib.contextmanager
def running(workloads: list[Workload], report: Report) -> Iterator[None]:
    """Unlike `faults.background`, this reports a thread that hangs, and goes on."""
    ended = threading.Event()
    threads = [threading.Thread(target=each.run, args=[ended], name=each.name, daemon=True) for each in workloads]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        ended.set()
        deadline = time.monotonic() + RECOVERY_SECONDS
        for thread in threads:
            thread.join(max(0, deadline - time.monotonic()))
            if thread.is_alive():
                report.add_finding(f"{thread.name}: a call hangs")


def run_events(soak: SoakSite, monitor: Monitor, progress: list[str]) -> None:
    """Samples the resources between events, while the cluster is healthy."""
    report, events, began = soak.report, Events(soak, FAULT_SECONDS), time.monotonic()
    names = iter(CHOSEN_EVENTS) if CHOSEN_EVENTS else schedule(soak.random("events"))
    event_due, progress_due = INTERVAL_SECONDS / 4, float(PROGRESS_SECONDS)
    while (now := time.monotonic() - began) < SECONDS:
        # The last period ends with the run, and is no shorter than the others.
        if progress_due <= now <= SECONDS - PROGRESS_SECONDS:
            report.check_progress(progress)
            progress_due = now + PROGRESS_SECONDS
        if now >= event_due:
            event_due += INTERVAL_SECONDS
            if name := next(names, None):
                events.run(name)
            report.say("; ".join([f"{len(report.findings)} findings", *(f"{each} {report.counts[each]:,}" for each in progress)]))
        time.sleep(SAMPLE_SECONDS)
        with report.checking("sample"):
            monitor.sample()
    report.check_progress(progress)


@pytest.mark.timeout(SECONDS + 6 * RECOVERY_SECONDS)
def test_soak(tmp_path: pathlib.Path) -> None:
    assert set(CHOSEN_EVENTS) <= set(EVENTS), f"WEIR_SOAK_EVENTS: expected some of {' '.join(EVENTS)}"
    print(f"\nseed {SEED}, {SECONDS} s, an event every {INTERVAL_SECONDS} s, logs in {tmp_path}", flush=True)
    # By default glibc keeps freed buffers of megabytes, which moves this process's memory by more than the tolerance.
    ctypes.CDLL(None).mallopt(M_MMAP_THRESHOLD, 128 << 10)
    with soak_site(tmp_path, SEED) as soak:
        report, jobs, savers = soak.report, Jobs(soak), [PackageCheckpoints(soak), MountCheckpoints(soak)]
        workloads = [PackageEpochs(soak), MountEpochs(soak), *savers, DirectWriter(soak), jobs]
        monitor = Monitor(soak)
        try:
            with running(workloads, report):
                run_events(soak, monitor, [*(f"{each.name}: {count}" for each in workloads for count in each.progress), *CACHE_COUNTERS])
            for saver in savers:
                with report.checking(saver.name):
                    saver.finish()
            with report.checking("emptying the cluster"):
                jobs.clear()
                soak.endpoint.weir("evict", "-r", "s3://remote")
                monitor.abort_retried_uploads()
                monitor.check_empty(120)
            monitor.check_crashes()
            if SECONDS >= GROWTH_SECONDS_MIN:
                monitor.check_growth()
            else:
                report.say(f"growth is not judged in a run of less than {GROWTH_SECONDS_MIN} s")
        finally:
            print(f"\nmedians of the run's quarters:\n{monitor.summary()}\n\n{report.summary()}", flush=True)
    assert not report.findings, "\n".join(report.findings[:20])
