"""Measures the performance pages with one binary, and writes the results, plots and tables. See perf/METHOD.md."""

import argparse
import os
import pathlib
import sys
import traceback

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "ci/clients"))
import caches
import cluster
import features
import jobs
import pages
import provenance
from benchmark import Benchmark, Failure
from runner import Runner, build_package, build_weir_perf

BENCHMARKS = {each.name: each for each in [*caches.BENCHMARKS, *cluster.BENCHMARKS, *jobs.BENCHMARKS, *features.BENCHMARKS]}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python perf/page", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="BENCHMARK", help=f"default: {' '.join(BENCHMARKS)}")
    parser.add_argument("--weir", type=pathlib.Path, help="the binary. Default: build it with `cargo xtask package`")
    parser.add_argument("--build", help="with --weir: how it was built, such as `package` or `release`")
    parser.add_argument("--weir-perf", type=pathlib.Path, help="any build of weir-perf. Default: build it")
    parser.add_argument("--trial", type=pathlib.Path, metavar="DIR", help="test the command on tiny workloads, and write only to DIR")
    parser.add_argument("--render", action="store_true", help="only write the tables and plots, from the saved results")
    args = parser.parse_args()
    if unknown := set(args.names) - set(BENCHMARKS):
        parser.error(f"expected benchmarks out of {', '.join(BENCHMARKS)}, got {', '.join(unknown)}")
    if bool(args.weir) != bool(args.build):
        parser.error("--weir and --build go together")
    return args


def measure(args: argparse.Namespace, chosen: list[Benchmark], root: pathlib.Path) -> list[str]:
    """Saves each result as it arrives. Returns the names of the benchmarks that failed."""
    if os.geteuid():
        raise Failure("loop devices, mounts and cgroups need root")
    versions = provenance.versions({name for each in chosen for name in each.needs})
    weir = (args.weir or build_package()).resolve()
    source = provenance.source(weir, "trial" if args.trial else args.build or "package")
    runner, failed = Runner(weir, (args.weir_perf or build_weir_perf()).resolve(), is_trial=bool(args.trial)), []
    for benchmark in chosen:
        try:
            result = {"source": source, "versions": {name: versions[name] for name in benchmark.needs}} | runner.run(benchmark)
            pages.save(root, benchmark, result)
            print(f"{benchmark.name}: {result['seconds']} s\n{benchmark.present(result['data']).table}\n", flush=True)
        except Exception:
            traceback.print_exc()
            failed.append(benchmark.name)
    return failed


def main() -> None:
    args = parse()
    root = args.trial or ROOT
    (root / pages.RESULTS).mkdir(parents=True, exist_ok=True)
    failed = [] if args.render else measure(args, [BENCHMARKS[name] for name in args.names or BENCHMARKS], root)
    problems = [f"{name} failed" for name in failed] + pages.render(root, list(BENCHMARKS.values()), allow_gaps=args.render)
    if problems:
        raise Failure("; ".join(problems))


try:
    main()
except Failure as failure:
    sys.exit(f"error: {failure}")
