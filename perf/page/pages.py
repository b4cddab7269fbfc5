"""Stores results, and writes them between the markers `<!-- NAME -->` and `<!-- end -->` of the pages."""

import json
import pathlib
import re
from typing import Any

from benchmark import Benchmark, Failure
from harness.figures import bar_chart
from harness.node import ROOT

RESULTS = "perf/results"
# Each page, and the file that has its prose.
PAGES = {"perf/README.md": "perf/page/README.in", "perf/LIMITS.md": "perf/page/LIMITS.in",
         "perf/FEATURES.md": "perf/page/FEATURES.in", "README.md": "README.md"}
# The benchmarks that the project's README repeats, and its links to them.
HEADLINES = {"caches": "[An unchanged S3 client](perf/README.md#a-cache-in-front-of-s3)", "disks": "[Scaling](perf/README.md#disks)",
             "https": "[HTTPS](perf/README.md#https)", "loaders": "[PyTorch](perf/README.md#data-loaders)"}


def save(root: pathlib.Path, benchmark: Benchmark, result: dict[str, Any]) -> None:
    (root / RESULTS / f"{benchmark.name}.json").write_text(json.dumps(result) + "\n")


def sources(results: dict[str, Any]) -> list[str]:
    """One sentence for each binary and machine."""
    groups: dict[str, list[str]] = {}
    for name, result in results.items():
        text = "commit `{commit}`, {build} build (SHA-256 `{sha256:.8}`), on {machine}".format(**result["source"])
        groups.setdefault(text, []).append(name)
    return [f"{'All figures' if len(groups) == 1 else ', '.join(names)}: {text}." for text, names in groups.items()]


def render(root: pathlib.Path, benchmarks: list[Benchmark], allow_gaps: bool) -> list[str]:
    """Returns the reasons why the results are not fit to publish."""
    blocks, results, headlines, problems = {}, {}, [], []
    for benchmark in benchmarks:
        name = benchmark.name
        try:
            result = json.loads((root / RESULTS / f"{name}.json").read_text())
            figure = benchmark.present(result["data"])
        except (FileNotFoundError, Failure):
            blocks[name] = "**No valid result.**"
            problems.append(f"{name} has no valid result")
            continue
        results[name], blocks[name] = result, figure.table
        if figure.bars:
            (root / RESULTS / f"{name}.svg").write_text(bar_chart(figure.plot_title, figure.bars))
            blocks[name] += f"\n\n![{figure.plot_title}](results/{name}.svg)"
        if name in HEADLINES:
            headlines.append(f"* {HEADLINES[name]}: {figure.headline}")
    if problems and not allow_gaps:
        return [*problems, "the pages are unchanged, and --render writes them with these gaps"]
    if len(sources(results)) > 1:
        problems.append("the results come from several binaries or machines")
    versions = dict.fromkeys(f"{name} {version}" for result in results.values() for name, version in result["versions"].items())
    blocks |= {"source": "\n".join(sources(results)), "versions": f"Versions: {', '.join(versions)}.", "headlines": "\n".join(headlines)}
    for page, template in PAGES.items():
        text = (ROOT / template).read_text()
        text = re.sub(r"(?s)<!-- (\w+) -->.*?<!-- end -->", lambda old: f"<!-- {old[1]} -->\n\n{blocks.pop(old[1])}\n\n<!-- end -->", text)
        (root / page).write_text(text)
    return problems + [f"no page has the marker {name}" for name in blocks]
