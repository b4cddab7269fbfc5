"""The benchmarks that `weir-perf` runs, with their aims and tables."""

from statistics import median
from typing import Any

from benchmark import Benchmark, Failure, Figure, at_least, at_most, number, ratios, spread, table, winner

Rows = list[dict[str, Any]]

LINEAR_PERCENT_MIN = 95
ROUTED_TO_NGINX_MAX = 0.7
ROUTED_GB_MIN = 30
BUSY_TO_QUIET_MAX = 3
RELAXED_TO_AIS_MIN = 1.3

# These ports are below the ephemeral range, in which any outgoing connection could occupy them.
AIS = "--peer AIStore={0}://127.0.0.1:11081,admin={0}://127.0.0.1:11080,direct=perfgateway,start=perf/peers/ais.sh"
MINIO = "--peer MinIO=https://127.0.0.1:11090,api=s3,key=perfuser:perfsecret,start=perf/peers/minio.sh"
# More memory than any machine has, so that a trial occupies none.
ONE_TRIAL = "--runs 1 --leave-gib 1000000"
SERVERS = {"weir routed": "Weir, routed", "weir": "Weir, relayed", "nginx sendfile": "nginx", "AIStore": "AIStore", "MinIO": "MinIO"}


def rounds(rows: Rows, field: str, **where: object) -> list[Any]:
    """A field of each run of the matching row."""
    runs = [run for row in rows if where.items() <= row.items() for run in row["runs"]]
    if any(run["errors"] for run in runs):
        raise Failure(f"requests failed in {where}")
    return [run[field] for run in runs]


def linear(rows: Rows, unit: str, baseline: str, ideal: list[float]) -> Figure:
    """The rows alternate between GET and PUT, and `ideal` has the baseline of each."""
    if any(row["devices"] < 0.8 * row["weir"] for row in rows):
        raise Failure("a cache has served requests that the disks should serve")
    percent = [100 * row["weir"] / rate for row, rate in zip(rows, ideal, strict=True)]
    lines, bars = [], []
    for at in range(0, len(rows), 2):
        count, both = rows[at]["count"], (at, at + 1)
        cells = [cell for n in both for cell in (f"{rows[n]['weir'] / 1e6:.0f}", f"{percent[n]:.1f}")]
        is_baseline = unit == "hosts" and count == 1
        lines.append([str(count), *cells, "" if is_baseline else at_least(LINEAR_PERCENT_MIN, min(percent[n] for n in both))])
        bars += [(f"{count} x {baseline}, reading", ideal[at] / 1e6)]
        bars += [(f"Weir on {count}, {rows[n]['mode']}", rows[n]["weir"] / 1e6) for n in both]
    share = f"% of N x {baseline}"
    get, put = min(percent[::2]), min(percent[1::2])
    headline = (f"Up to {rows[-1]['count']} {unit}, each throttled to {ideal[0] / 1e6:.0f} MB/s, deliver at least {int(get)} % "
                f"of their combined rate for GET, and {int(put)} % for PUT.")
    return Figure(table([unit, "GET, MB/s", share, "PUT, MB/s", share, "aim"], lines), f"MB/s by number of {unit}", bars, headline)


def disks(rows: Rows) -> Figure:
    return linear(rows, "disks", "one disk", [row["fio"] for row in rows])


def hosts(rows: Rows) -> Figure:
    one = {row["mode"]: row["weir"] for row in rows if row["count"] == 1}
    return linear(rows, "hosts", "one host", [row["count"] * one[row["mode"]] for row in rows])


def https(rows: Rows) -> Figure:
    columns, bars, costs = [], [], {}
    for mode, case in ("GET", "get-hot"), ("PUT", "put-durable"):
        each = costs[mode] = {name: rounds(rows, "cpu_seconds_per_gib", case=case, server=server) for server, name in SERVERS.items()}
        peers = {name: median(cost) for name, cost in each.items() if cost and "Weir" not in name}
        columns.append([spread(cost) if cost else "" for cost in each.values()])
        columns.append([winner(median(cost), peers) if "Weir" in name else "" for name, cost in each.items()])
        bars += [(f"{mode}: {name}", 1024 / median(cost)) for name, cost in each.items() if cost]
    to_nginx = ratios(costs["GET"]["Weir, routed"], costs["GET"]["nginx"])
    sentence = f"A routed GET over HTTPS takes {spread(to_nginx)} times the CPU time of nginx"
    text = table(["server", "GET, CPU s/GiB", "result", "PUT, CPU s/GiB", "result"], zip(SERVERS.values(), *columns, strict=True))
    aim = at_most(ROUTED_TO_NGINX_MAX, median(to_nginx))
    text += f"\n\n{sentence} (aim {aim})."
    relayed = median(ratios(costs["GET"]["Weir, relayed"], costs["GET"]["nginx"]))
    headline = (f"On three hosts, a GET of 1 MiB takes {number(relayed)} times the CPU time of nginx for a plain S3 client, "
                f"and {number(median(to_nginx))} times for one that routes.")
    return Figure(text, "MiB per CPU second of the servers, over HTTPS (more is better)", bars, headline)


def prediction(rows: Rows) -> Figure:
    kinds, lines = {row["measured"]["kind"]["name"]: row for row in rows}, []
    for kind in "routed GET", "large GET", "routed PUT", "large PUT":
        row = kinds[f"HTTPS: {kind}, 1M"]
        rate = row["predicted"]["per_second"] * row["measured"]["kind"]["network"] / 1e9
        limit = {"shard": "I/O threads", "committer": "writer threads"}.get(row["predicted"]["limit"], row["predicted"]["limit"])
        aim = at_least(ROUTED_GB_MIN, rate) if kind == "routed GET" else ""
        lines.append([kind.replace("large", "relayed"), number(sum(row["measured"]["cpu_us"].values())), number(rate), limit, aim])
    return Figure(table(["request", "CPU µs per MiB", "**predicted** GB/s", "limited by", "aim"], lines))


def streams(rows: Rows) -> Figure:
    quiet, busy = ([latency["p99"] / 1000 for latency in rounds(rows, "server_us", streams=count)] for count in (0, 16))
    rate, each = median(rounds(rows, "stream_bytes_per_second", streams=16)), ratios(busy, quiet)
    if not rate:
        raise Failure("the streams have received nothing")
    cells = [spread(quiet), spread(busy), number(rate / 1e6), spread(each), at_most(BUSY_TO_QUIET_MAX, median(each))]
    return Figure(table(["p99 alone, ms", "p99 beside streams, ms", "streams, MB/s", "ratio", "aim"], [cells]))


def relaxed(rows: Rows) -> Figure:
    own, other = ([gib * 1024 for gib in rounds(rows, "gib", server=server)] for server in ("weir", "AIStore"))
    each = ratios(own, other)
    cells = [spread(own), spread(other), spread(each), winner(1, {"AIStore": median(each)}), at_least(RELAXED_TO_AIS_MIN, median(each))]
    return Figure(table(["Weir, MiB/s", "AIStore, MiB/s", "ratio", "result", "aim"], [cells]))


BENCHMARKS = [
    Benchmark("disks", "weir-perf linear --size 512K", disks, ["fio"], memory_gib=11,
              full="--counts 1,4,8 --bandwidth 40 --depth 64 --seconds 7", trial="--counts 1,2 --bandwidth 10 --depth 4 --seconds 2"),
    Benchmark("prediction", "weir-perf scaling", prediction, memory_gib=11, trial="--objects 20"),
    Benchmark("https", f"weir-perf peers --https 3 --cases get-hot,put-durable --sizes 1M {AIS.format('https')} {MINIO}",
              https, ["nginx", "AIStore", "MinIO"], memory_gib=11,
              full="--connections 16 --runs 3 --seconds 2 --warmup 1.5", trial=f"--connections 2 --seconds 1 --warmup 0 {ONE_TRIAL}"),
    Benchmark("streams", "weir-perf fairness", streams, memory_gib=10,
              full="--runs 3 --seconds 3 --cold-names 30000",
              trial=f"--seconds 1 --cold-names 500 --rate 100 --stream-size 32M --stream-rate 1000000 {ONE_TRIAL}"),
    Benchmark("relaxed", f"weir-perf peers --cases put-relaxed {AIS.format('http')}", relaxed, ["AIStore"], memory_gib=9,
              full="--sizes 16M --connections 64 --runs 3 --passes 2", trial=f"--sizes 4K --connections 4 --passes 1 {ONE_TRIAL}"),
    Benchmark("hosts", "weir-perf linear --hosts --size 256K", hosts, memory_gib=9,
              full="--counts 1,3,6 --bandwidth 15 --depth 48 --seconds 7", trial="--counts 1,2 --bandwidth 3 --depth 4 --seconds 2"),
]
