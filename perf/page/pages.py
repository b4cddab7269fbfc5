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
PAGES = {f"perf/{name}.md": f"perf/page/{name}.in" for name in ["README", "TRAINING", "LIMITS", "FEATURES"]} | {"README.md": "README.md"}
# The benchmarks that the project's README repeats, and its links to them.
HEADLINES = {"caches": "[An unchanged S3 client](perf/README.md#a-cache-in-front-of-s3)",
             "revalidation": "[Default settings](perf/README.md#the-cost-of-revalidation)",
             "dlio": "[DLIO, unofficial](perf/README.md#mlperf-storages-dlio-unofficial)",
             "https": "[HTTPS](perf/README.md#https)", "disks": "[Scaling](perf/LIMITS.md#disks)"}
MARKED = re.compile(r"(?s)<!-- (\w+) -->.*?<!-- end -->")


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
    blocks, results, headlines, problems = {}, {}, {}, []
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
        headlines[name] = figure.headline
    if problems and not allow_gaps:
        return [*problems, "the pages are unchanged, and --render writes them with these gaps"]
    blocks["headlines"] = "\n".join(f"* {link}: {headlines[name]}" for name, link in HEADLINES.items() if name in headlines)
    for page, template in PAGES.items():
        text = (ROOT / template).read_text()
        if shown := {name: results[name] for name in MARKED.findall(text) if name in results}:
            versions = dict.fromkeys(f"{name} {version}" for result in shown.values() for name, version in result["versions"].items())
            blocks["source"] = "\n".join([*sources(shown), f"Peers and clients: {', '.join(versions)}."])
        if len(sources(shown)) > 1:
            problems.append(f"the results of {page} come from several binaries or machines")
        (root / page).write_text(MARKED.sub(lambda old: f"<!-- {old[1]} -->\n\n{blocks.pop(old[1])}\n\n<!-- end -->", text))
    return problems + [f"no page has the marker {name}" for name in blocks]
