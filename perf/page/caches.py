"""The benchmarks of Weir as a cache in front of S3, with their aims and tables."""

from statistics import median

from benchmark import Benchmark, Figure, at_most, number, ratios, spread, table

# The epochs of each case, by dataset and cache.
Epochs = dict[str, dict[str, dict[str, list[dict[str, float]]]]]

PEERS = ["nginx", "Traffic Server", "AIStore", "rclone"]
# The title of each case, and its aim as a ratio to the best peer.
CASES = {"first": ("first", 1.1), "memory": ("memory", 1.0), "disk": ("disk", 0.7)}
TINY_TO_BEST_MAX = 0.45
RANGE_FROM_DISK_MAX = 1.6
GAIN_MIN = 1.5
COLD_TO_ORIGIN_MAX, WARM_TO_LOCAL_MAX = 1.1, 1.25


def caches(datasets: Epochs) -> Figure:
    def cost(dataset: str, cache: str, case: str, field: str = "us") -> float:
        return median(epoch[field] for epoch in datasets[dataset][cache][case])

    lines, shares = [], {}
    for case, (title, aim) in CASES.items():
        for dataset in (name for name, found in datasets.items() if case in found["Weir"]):
            own, peers = cost(dataset, "Weir", case), {peer: cost(dataset, peer, case) for peer in PEERS}
            best = min(peers, key=peers.__getitem__)
            most, ratio = TINY_TO_BEST_MAX if (dataset, case) == ("4 KiB", "memory") else aim, own / peers[best]
            shares[dataset, case], peer = number(ratio), f"{best}: {number(peers[best])}"
            lines.append([title, dataset, number(cost(dataset, "Weir by default", case)), number(own), f"**{peer}**" if ratio > 1 else peer,
                          f"{number(ratio)} ({at_most(most, ratio)})"])
    read = cost("ranges of 64 KiB", "Weir", "disk", "disk")
    text = table(["epoch", "dataset", "Weir, default", "`--immutable`", "best peer", "ratio (aim)"], lines)
    first, memory, disk = (shares["110 KB", case] for case in CASES)
    headline = (f"For immutable objects of 110 KB, Weir takes {disk} times the CPU time of the best other cache from the disk, "
                f"{memory} times from memory, and {first} times on the first read.")
    return Figure(f"{text}\n\nThe peers are {', '.join(PEERS[:-1])} and {PEERS[-1]} ([all figures](results/caches.json)). "
                  f"For ranges, the disk reads {number(read)} times the sent bytes (aim {at_most(RANGE_FROM_DISK_MAX, read)}).",
                  headline=headline)


def revalidation(distances: dict[str, dict[str, dict[str, list[float]]]]) -> Figure:
    times = {(far, size, way): median(each)
             for far, sizes in distances.items() for size, ways in sizes.items() for way, each in ways.items()}
    sizes = list(next(iter(distances.values())))
    lines = [[size, *(f"{number(times[far, size, 'origin'])} / {number(times[far, size, 'default'])}" for far in distances),
              number(median(times[far, size, "immutable"] for far in distances))] for size in sizes]
    gains = []
    for far in distances:
        faster = [size for size in sizes if times[far, size, "origin"] >= GAIN_MIN * times[far, size, "default"]]
        gains.append(f"{faster[0] if faster else f'more than {sizes[-1]}'} at {far} ms")
    sentence = f"A default hit is at least {GAIN_MIN} times as fast as the origin for objects from {', '.join(gains[:-1])} and {gains[-1]}."
    text = table(["object", *(f"origin {far} ms away" for far in distances), "immutable hit"], lines)
    return Figure(f"{text}\n\n{sentence} Much smaller ones gain nothing.", headline=sentence)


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
    Benchmark("revalidation", "pytest perf/figures/revalidation_figures.py", revalidation, ["obstore"]),
    Benchmark("queries", "pytest perf/figures/query_figures.py", queries, ["DuckDB", "tpchgen-cli", "polars", "pyarrow", "pylance"],
              seconds_max=1200),
]
