"""The table of every feature beside its peer."""

from typing import Any

from benchmark import Benchmark, Figure, at_most, number, table

# The most time that ten times the input may take.
LINEAR_MAX = 15
RUN_ADDS_SECONDS_MAX = 0.3


def verdict(row: dict[str, Any]) -> str:
    (small, _), (large, _) = row["weir"]
    if row["name"].startswith("weir run"):
        return "seconds " + at_most(RUN_ADDS_SECONDS_MAX, large - row["peer"][1][0])
    if row["aim"] is None:
        return "linear: " + ("met" if large <= LINEAR_MAX * small else "**missed**")
    return at_most(row["aim"], large / row["peer"][1][0])


def line(row: dict[str, Any]) -> list[str]:
    (own_small, _), (own, own_trips) = row["weir"]
    (peer_small, _), (peer, peer_trips) = row["peer"]
    trips = f"{own_trips:,} / {peer_trips:,}" if own_trips or peer_trips else ""
    ratios = ["", ""] if row["name"].startswith("weir run") else [number(own_small / peer_small), number(own / peer)]
    return [row["name"], f"{row['count']:,}", f"{own:.2f} / {peer:.2f}", trips, *ratios, verdict(row)]


def features(rows: list[dict[str, Any]]) -> Figure:
    head = ["work", "files or MiB", "seconds, Weir / peer", "requests to the origin", "ratio at a tenth", "ratio", "aim"]
    parts = [f"{sum('missed' not in verdict(row) for row in rows)} of {len(rows)} rows meet their aim."]
    for hosts, title in (1, "One host, over HTTP"), (3, "Three hosts, over HTTPS with keys"):
        parts += [f"## {title}", table(head, [line(row) for row in rows if row["hosts"] == hosts])]
    return Figure("\n\n".join(parts))


BENCHMARKS = [
    Benchmark("features", "pytest perf/figures/feature_figures.py --timeout 0", features,
              ["weir", "torch", "obstore", "boto3", "huggingface_hub", "s5cmd", "rclone", "MinIO"], memory_gib=14, seconds_max=2400),
]
