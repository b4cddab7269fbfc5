"""The benchmarks with real clients, with their aims and tables."""

from statistics import median
from typing import Any

from benchmark import Benchmark, Figure, at_most, number, spread, table, winner

# The values of all rounds, by case.
Cases = dict[str, list[float]]

PASSTHROUGH_TO_PEER_MAX = 0.1
FIRST_EPOCH_TO_DIRECT_MAX, LATER_EPOCH_TO_LOCAL_MAX = 1.1, 1.25
MOUNT_PEERS = ["s3fs", "s3fs, cached", "rclone", "rclone, cached"]


def origin(works: dict[str, Cases]) -> Figure:
    lines, bars = [], []
    for work, cases in works.items():
        alone, own = median(cases["origin"]), median(cases["weir"])
        first = spread(cases["cold"]) if "cold" in cases else ""
        lines.append([work, number(alone), first, spread(cases["weir"]), number(alone / own), winner(own, {"the origin": alone})])
        bars += [(f"{work}: {name}", cases["bytes"][0] / seconds / 1e6) for name, seconds in [("origin alone", alone), ("Weir", own)]]
    head = ["work", "origin alone, s", "cold cache, s", "Weir, s", "speedup", "result"]
    return Figure(table(head, lines), "MB/s that the client gets", bars)


def loaders(epochs: dict[str, dict[str, list[dict[str, float]]]]) -> Figure:
    def costs(form: str, name: str, party: str) -> list[float]:
        return [cost[party] for cost in epochs[form][name]]

    def rate(form: str, name: str) -> str:
        return number(1e6 / median(costs(form, name, "wall"))) if name in epochs[form] else ""

    client = {name: median(costs("raw", name, "client")) for name in epochs["raw"]}
    peers = {name: cost for name, cost in client.items() if "Weir" not in name and name != "local files"}
    lines = [[name, spread(costs("raw", name, "client")), winner(cost, peers) if "Weir" in name else "", rate("raw", name),
              rate("decoded", name)] for name, cost in client.items()]
    return Figure(table(["loader", "client CPU, µs per sample", "among remote loaders", "samples/s", "with JPEG decoding"], lines),
                  "Client CPU time per sample in µs (less is better)", list(client.items()))


def mount(costs: Cases) -> Figure:
    """Small files are in microseconds each, and large ones in milliseconds per GiB."""
    cases = ["small 1", "small 2", "large 1", "large 2"]
    ways = {"local": "Weir, passthrough", "immutable": "Weir, passthrough, immutable", "http": "Weir, network"}
    ways |= {peer: peer.replace(", cached", " with cache") for peer in MOUNT_PEERS}

    def cell(way: str, case: str) -> str:
        cost = median(costs[f"{way} {case}"])
        least, best = min((median(costs[f"{peer} {case}"]), ways[peer]) for peer in MOUNT_PEERS)
        return number(cost) + (f" ({winner(cost, {best: least})})" if way not in MOUNT_PEERS and least < cost else "")

    lines = [["local files", *(number(median(costs[f"files {case.split()[0]}"])) for case in cases)]]
    lines += [[name, *(cell(way, case) for case in cases)] for way, name in ways.items()]
    bars = [(name, median(costs[f"{way} small 2"])) for way, name in ways.items()]
    share = median(costs["local small 2"]) / min(median(costs[f"{peer} small 2"]) for peer in MOUNT_PEERS)
    text = table(["mount", "100 KB, µs per file", "second epoch", "large, ms/GiB", "second epoch"], lines)
    text += (f"\n\nA second epoch of small files by passthrough costs {number(share)} times the best peer's "
             f"(aim {at_most(PASSTHROUGH_TO_PEER_MAX, share)}).")
    return Figure(text, "CPU time per small file in the second epoch, in µs (less is better)", bars)


def staging(result: dict[str, Any]) -> Figure:
    """A job has the seconds of its start, and of each epoch. A copy has its seconds."""
    def line(name: str, job: list[float], copy: float, sent: float, verdict: str = "") -> list[str]:
        return [name, *map(number, [copy + job[0], job[1], max(job[2:]), copy + sum(job), sent]), verdict]

    local, lines, later = result["local"], [], []
    for origin, tools in ("directory", ["cp -r"]), ("bucket", ["aws s3 sync", "s5cmd"]):
        own, totals = result[origin], {tool: result[tool] + sum(local) for tool in tools}
        lines.append(line(f"{origin}: Weir", own, 0, result[f"{origin} sent"] / result["bytes"], winner(sum(own), totals)))
        lines += [line(f"{origin}: `{tool}`", local, result[tool], 4) for tool in tools]
        ratio = sum(own[2:]) / sum(local[2:])
        later.append(f"{number(ratio)} times for the {origin} (aim {at_most(LATER_EPOCH_TO_LOCAL_MAX, ratio)})")
    first = result["directory"][1] / result["direct"][1]
    text = table(["origin: way", "start, s", "first epoch, s", "slowest later one, s", "total, s", "copies sent", "result"], lines)
    return Figure(f"{text}\n\nThe first epoch takes {number(first)} times as long as directly on the directory "
                  f"(aim {at_most(FIRST_EPOCH_TO_DIRECT_MAX, first)}). Beside a local copy, later epochs take {' and '.join(later)}.")


def dlio(ways: dict[str, Any]) -> Figure:
    names = {"direct": "direct", "default": "`weir run`", "immutable": "`weir run --immutable`"}
    lines = [[name, *(f"{share:.0f} %" for share in ways[way]["utilisation"]), number(ways[way]["bytes"] / 1e6)]
             for way, name in names.items()]
    direct, default = (min(ways[way]["utilisation"][1:]) for way in ("direct", "default"))
    return Figure(table(["way", "cold epoch", "second", "third", "MB from the origin"], lines),
                  headline=f"Behind a link of 50 MB/s, `weir run` raises the accelerator's utilisation in warm epochs from {direct:.0f} % "
                           f"to {default:.0f} %.")


BENCHMARKS = [
    Benchmark("dlio", "pytest perf/figures/dlio_figures.py --timeout 0", dlio, ["DLIO", "s3dlio", "torch"], memory_gib=10, seconds_max=600),
    Benchmark("origin", "pytest perf/figures/origin_figures.py", origin, ["torch", "obstore", "runai-model-streamer", "s3torchconnector"]),
    Benchmark("staging", "pytest perf/figures/staging_figures.py --timeout 0", staging, ["torch", "torchvision", "AWS CLI", "s5cmd"],
              memory_gib=20, seconds_max=3000),
    Benchmark("loaders", "pytest perf/figures/loader_figures.py", loaders,
              ["weir", "torch", "pillow", "aistore", "s3torchconnector", "webdataset", "litdata"]),
    Benchmark("mount", "pytest perf/figures/mount_figures.py", mount, ["s3fs", "rclone"]),
]
