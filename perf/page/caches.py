"""The benchmarks of Weir as a cache in front of S3, with their aims and tables."""

from statistics import median

from benchmark import Benchmark, Figure, at_most, number, ratios, spread, table

# The epochs of each case, by dataset and cache.
Epochs = dict[str, dict[str, dict[str, list[dict[str, float]]]]]

PEERS = ["nginx", "Traffic Server", "AIStore", "rclone"]
# The title of each case, and its aim as a ratio to the best peer.
CASES = {"first": ("first", 1.1), "memory": ("later, from memory", 1.0), "disk": ("later, from the disk", 0.7)}
TINY_TO_BEST_MAX = 0.45
RANGE_FROM_DISK_MAX = 1.6
COLD_TO_ORIGIN_MAX, WARM_TO_LOCAL_MAX = 1.1, 1.25


def caches(datasets: Epochs) -> Figure:
    def cost(dataset: str, cache: str, case: str, field: str = "us") -> float:
        return median(epoch[field] for epoch in datasets[dataset][cache][case])

    lines, names = [], [name for name in PEERS if name in datasets["110 KB"]]
    for case, (title, aim) in CASES.items():
        for dataset in (name for name, found in datasets.items() if case in found["Weir"]):
            own, peers = cost(dataset, "Weir", case), [cost(dataset, peer, case) for peer in names]
            most, ratio = TINY_TO_BEST_MAX if (dataset, case) == ("4 KiB", "memory") else aim, own / min(peers)
            cells = [f"**{number(peer)}**" if peer < own else number(peer) for peer in peers]
            lines.append([title, dataset, number(own), *cells, number(ratio), at_most(most, ratio)])
    read = cost("ranges of 64 KiB", "Weir", "disk", "disk")
    text = table(["epoch", "dataset", "Weir", *names, "to the best", "aim"], lines)
    first, memory, disk = (number(cost("110 KB", "Weir", case) / cost("110 KB", "nginx", case)) for case in CASES)
    headline = (f"For objects of 110 KB over HTTP, one node takes {disk} times the CPU time of nginx's cache from the disk, "
                f"{memory} times from memory, and {first} times on the first read.")
    return Figure(f"{text}\n\nIn the last row some ranges stay in memory, and the disk reads {number(read)} times the sent bytes "
                  f"(aim {at_most(RANGE_FROM_DISK_MAX, read)}).", headline=headline)


def queries(engines: dict[str, dict[str, list[float]]]) -> Figure:
    lines = []
    for name, cases in engines.items():
        cold = median(ratios(cases["cold"], cases["origin"]))
        times = [number(median(cases[case])) for case in ("local", "origin", "cold", "warm")]
        lines.append([name, *times, number(median(cases["cold bytes"]) / median(cases["origin bytes"])),
                      f"{number(cold)} ({at_most(COLD_TO_ORIGIN_MAX, cold)})"])
    head = ["work", "local files, s", "origin alone, s", "cold, s", "warm, s", "cold bytes to direct", "cold time to direct"]
    text = table(head, lines)
    tpch = next(iter(engines.values()))
    warm, immutable = (ratios(tpch[case], tpch["local"]) for case in ("warm", "immutable"))
    return Figure(f"{text}\n\nWarm TPC-H takes {spread(warm)} times as long as on local files "
                  f"(aim {at_most(WARM_TO_LOCAL_MAX, median(warm))}), and {spread(immutable)} times in a bucket marked `--immutable`.")


BENCHMARKS = [
    Benchmark("caches", "pytest perf/figures/cache_figures.py", caches, PEERS, memory_gib=12, seconds_max=1500),
    Benchmark("queries", "pytest perf/figures/query_figures.py", queries, ["DuckDB", "tpchgen-cli", "polars", "pyarrow", "pylance"],
              seconds_max=1200),
]
