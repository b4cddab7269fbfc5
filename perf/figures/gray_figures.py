"""The calls that fail or wait while a part of a cluster is faulty, for Weir and for MinIO. It writes perf/reports/gray-failures.

    pytest perf/figures/gray_figures.py -s              # both servers
    pytest perf/figures/gray_figures.py -s -k test_weir # one server; the report keeps the figures of the other

It needs root, `nft`, `minio`, and `faultdisk` beside the binary, and runs only by name. WEIR_JOBS rows run side by side.
WEIR_ROWS=a,b chooses rows of ci/clients/gray_rows.py, and WEIR_SECONDS the length of a fault; then no report is written.
"""

import contextlib
import json
import multiprocessing
import os
import platform
import shutil
import time
from concurrent.futures import ProcessPoolExecutor

import boto3
import pytest
from botocore.exceptions import ClientError
from faults import PUBLIC, Host, background, run, site
from gray_calls import DOWNLOAD_BYTES, KEYS, ROUND_SECONDS, Job, WrongBytes
from gray_rows import CLIENT, DOUBLE, ROWS, SINGLE, is_whole, problems_of, weir_job
from harness.authority import Authority
from harness.losses import until
from harness.node import ORIGIN_KEYS, ROOT, binary
from harness.programs import program

REPORT = ROOT / "perf/reports/gray-failures"
JOBS = int(os.environ.get("WEIR_JOBS", "6"))
FAULT_SECONDS = int(os.environ.get("WEIR_SECONDS", "40"))
CHOSEN = os.environ["WEIR_ROWS"].split(",") if "WEIR_ROWS" in os.environ else list(ROWS)
READ_SECONDS_MAX, WRITE_SECONDS_MAX = 10, 30
RETURN_SECONDS_MAX = 120
# The calls run so long before the fault, and after the return of the faulty part.
MARGIN_SECONDS = 2

pytestmark = pytest.mark.timeout(3600)


def minio_job(at, row):
    """Three nodes with one drive each and HTTPS. MinIO's default for them is two data shards and one parity shard."""
    hosts, authority = [Host(at, **arguments) for arguments in row.hosts], Authority(at.memory)
    authority.sign("node", host=",".join(f"IP:{host.address}" for host in hosts))
    at.trust(authority / "ca.pem", ORIGIN_KEYS)
    certificates = at.memory / "certificates"
    (certificates / "CAs").mkdir(parents=True)
    for source, name in ("ca.pem", "CAs/ca.crt"), ("node.pem", "public.crt"), ("node.key", "private.key"):
        shutil.copy(authority / source, certificates / name)
    drives = [f"{host.url}{host.disk.path}/minio" for host in hosts]
    for host in hosts:
        host.command = [program("minio"), "server", "--certs-dir", certificates, "--address", f"{host.address}:{PUBLIC}", *drives]
        host.environment = {"MINIO_ROOT_USER": at.key[0], "MINIO_ROOT_PASSWORD": at.key[1], "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                            "HOME": str(host.state.path)}
        host.start()
    until("MinIO has all its drives", lambda: minio_is_whole(at))
    s3 = hosts[CLIENT].s3()

    def create():
        with contextlib.suppress(ClientError):
            return s3.create_bucket(Bucket="protected")

    until("MinIO creates a bucket", create)
    job = Job(hosts[CLIENT], ["protected"])
    job.store_download("protected", "protected/download")
    return job


def minio_is_whole(at):
    """Whether each node says that the others could do without it."""
    return all(host.ask("GET", "/minio/health/cluster?maintenance=true").status == 200 for host in at.hosts)


def seconds_until(condition, is_over):
    """None if `is_over` comes first. It gets the seconds so far."""
    began = time.monotonic()
    while not is_over(time.monotonic() - began):
        with contextlib.suppress(OSError, AssertionError):
            if condition():
                return round(time.monotonic() - began)
        time.sleep(1)
    return None


def measure(server, name, base):
    row, result = ROWS[name], {"named": None}
    with site(base) as at:
        prepare, has_returned = (weir_job, is_whole) if server == "weir" else (minio_job, minio_is_whole)
        with SETUP:
            job = prepare(at, row)
        faulty = at.hosts[row.faulty]

        def watch(ended):
            if server == "weir" and row.is_named:
                result["named"] = seconds_until(lambda: problems_of(at.hosts[CLIENT].top(), faulty), lambda _: ended.is_set())

        with job.running():
            time.sleep(MARGIN_SECONDS)
            read_downloads = job.open_downloads()
            with row.fault(faulty), background(watch):
                began = time.strftime("%T", time.gmtime())
                read_downloads()
                job.finish_uploads()
                time.sleep(FAULT_SECONDS)
            result["returned"] = seconds_until(lambda: has_returned(at), lambda seconds: seconds > RETURN_SECONDS_MAX)
            time.sleep(MARGIN_SECONDS)
        job.finish()
    calls = sorted(job.calls, key=lambda call: call.began)
    (base / "calls.log").write_text("".join(f"{call}\n" for call in calls))
    misses = [str(call) for call in calls if is_miss(row, call)]
    misses += ["weir top did not name the host"] * (server == "weir" and row.is_named and result["named"] is None)
    misses += ["the faulty part did not return"] * (result["returned"] is None)
    result |= {"calls": job.summary(), "misses": len(misses)}
    cells = weir_cells(row, result) if server == "weir" else minio_cells(result)
    print(f"\n{name} from {began}: {' | '.join(cells)}; {len(misses)} misses", *misses[:4], sep="\n    ", end="", flush=True)
    return result


def is_miss(row, call):
    is_late = call.seconds > (WRITE_SECONDS_MAX if call.is_write else READ_SECONDS_MAX)
    return isinstance(call.error, WrongBytes) or row.promises(call) and bool(call.error or is_late)


# Starting a cluster takes CPU time, which would lengthen the waits of the rows beside it.
SETUP = multiprocessing.get_context("fork").Semaphore(2)


def measure_all(server, version, names, base):
    rows = {}
    with ProcessPoolExecutor(JOBS, multiprocessing.get_context("fork")) as pool:
        for name, future in [(name, pool.submit(measure, server, name, base / name)) for name in names]:
            try:
                rows[name] = future.result()
            except Exception as error:
                print(f"\n{name}: {error.__cause__ or error}")
    assert list(rows) == names, f"some rows were not measured: the logs are in {base}"
    if not {"WEIR_ROWS", "WEIR_SECONDS"} & set(os.environ):
        REPORT.mkdir(exist_ok=True)
        stored = REPORT / "data.json"
        machine = f"{len(os.sched_getaffinity(0))} cores, Linux {platform.release().split('-')[0]}, boto3 {boto3.__version__}"
        results = json.loads(stored.read_text()) if stored.exists() else {}
        results[server] = {"source": f"{version}, {machine}, {JOBS} rows at a time", "rows": rows}
        stored.write_text(json.dumps(results) + "\n")
        (REPORT / "report.md").write_text(report(results))
    return rows


def test_weir(tmp_path):
    rows = measure_all("weir", ", ".join(run(binary(), "--version").splitlines()), CHOSEN, tmp_path)
    missed = [name for name, row in rows.items() if row["misses"]]
    assert not missed, f"{missed} missed the promise: the logs are in {tmp_path}"


def test_minio(tmp_path):
    version = "MinIO " + run(program("minio"), "--version").split()[2]
    measure_all("minio", version, [name for name in CHOSEN if ROWS[name].applies_to_minio], tmp_path)


def total(result, field):
    return sum(counts[field] for counts in result["calls"].values())


def failed(result, way, *groups):
    return " / ".join(str(sum(result["calls"][f"{way} {kind}"]["failed"] for kind in group.split())) for group in groups)


def longest(result, reads, writes):
    waits = ([result["calls"][f"{way} {kind}"]["seconds"] for kind in kinds] for way, kinds in (("read", reads), ("write", writes)))
    return " / ".join(f"{max(each):.1f}" if each else "-" for each in waits)


def weir_cells(row, result):
    named = "-" if not row.is_named else "never" if result["named"] is None else result["named"]
    returned = f"over {RETURN_SECONDS_MAX}" if result["returned"] is None else result["returned"]
    return [failed(result, "read", "cached cold through", "back", "protected", "plain"),
            failed(result, "write", "through", "back", "protected", "plain"), longest(result, row.reads, row.writes),
            f"{total(result, 'retried')} of {total(result, 'calls')}", f"{named} / {returned}"]


def minio_cells(result):
    return [" / ".join(failed(result, way, "protected") for way in ("read", "write")), longest(result, ["protected"], ["protected"])]


def table(results, rows):
    lines = ["| fault | failed reads | failed writes | longest read / write, s | first attempt failed | named / returned, s "
             "| MinIO: failed reads / writes | MinIO: longest read / write, s |", "|---|" + "---:|" * 7]
    for name, row in rows.items():
        weir, minio = (results.get(server, {"rows": {}})["rows"].get(name) for server in ("weir", "minio"))
        cells = [row.title, *(weir_cells(row, weir) if weir else [""] * 5), *(minio_cells(minio) if minio else [""] * 2)]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def report(results):
    sources = "\n".join(f"* {each['source']}. Reads with wrong or outdated bytes: {sum(total(r, 'wrong') for r in each['rows'].values())}."
                        for _, each in sorted(results.items(), reverse=True))
    return f"""# Calls during gray failures

`pytest perf/figures/gray_figures.py -s`. Each row is one run.

{sources}

Weir's failures are given as **remote / write-back / protected / plain**. Writes to the remote bucket are write-through.
The goal for a single fault is no failed read in the first three, no failed write in write-back and protected,
no such read over {READ_SECONDS_MAX} s, and no such write over {WRITE_SECONDS_MAX} s. A plain bucket has one copy, and fails with its owner.

## One fault

{table(results, SINGLE)}

## No quorum

{table(results, DOUBLE)}

## Method

* **Hosts.** Three hosts of `weir init` each have a network namespace, and ext4 images in memory for `dir` and one disk.
  A process that exits is restarted after a second. The protected bucket has two replicas. MinIO runs on such hosts too, with HTTPS
  and its default parity. It has no leader, `dir`, origin or jobs, and one port, so some rows do not apply.
* **Calls.** boto3 has its default timeouts, and the default retries of release 1.45: three attempts within a second.
  One client for each kind calls one healthy follower, from {MARGIN_SECONDS} s before the fault until
  {MARGIN_SECONDS} s after the faulty part has returned. Every {ROUND_SECONDS} s it begins a GET and a PUT for each of the four kinds,
  on {KEYS} keys of 4 and 100 kB, and GETs of a cached and a cold remote object. Every fifth round adds a HEAD, and a DELETE of an
  absent key. A PUT is left out while the last one of its key waits. Downloads of a cached and a protected object
  of {DOWNLOAD_BYTES >> 20} MiB from the faulty host are open when the fault begins. MinIO gets the calls of the protected bucket.
* **Bytes.** A GET fails unless it returns all bytes of the last acknowledged write, of a later one, or of one with a failed attempt.
* **Faults** last {FAULT_SECONDS} s, so a wait of that length means that the call hung until the repair. They are signals, nftables rules,
  `fsfreeze`, and [faultdisk](../../../tools/faultdisk/README.md). In the rows with jobs, 16 clients begin prefetches, and the devices
  under all three `dir` are slow.
* **Longest waits** include retries, and cover the calls of the goal. While the origin hangs, they cover cached, protected and plain
  objects. Without a quorum, they cover reads of cached and cold objects, and of local ones if all targets are up. `data.json` has all.
* **Named** is the time until `weir top` names the host. **Returned** is the time from the repair until all is in service, with no command.
"""
