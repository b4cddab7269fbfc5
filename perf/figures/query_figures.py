"""Query engines on the tables of TPC-H: at the origin alone, through a cold and a warm cache, and on local files.

`python perf/page queries` runs it. Each run is a new process, so that only Weir caches anything.
"""

import contextlib
import multiprocessing
import pathlib
import random
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor

import duckdb
import lance
import polars
import pyarrow.compute
import pyarrow.fs
import pyarrow.parquet
import pytest
from harness.figures import save_result, scale
from harness.node import Node, weir
from harness.origin import Origin
from harness.programs import program
from harness.wire import once

RATE, FAR_MS, ROUNDS = 125_000_000, 30, scale(3, trial=1)
SCALE_FACTOR = scale(100, trial=1) / 100
TABLES = ["customer", "lineitem", "nation", "orders", "part", "partsupp", "region", "supplier"]
KEYS = {"aws_access_key_id": "any", "aws_secret_access_key": "anything", "aws_region": "us-east-1"}


class Tables:
    """The tables in a bucket of the server at `url`, or in a directory."""

    def __init__(self, where: str, url: str = ""):
        self.where, self.url = where, url
        self.options = {**KEYS, "aws_endpoint": url, "aws_allow_http": "true"} if url else None

    def path(self, name: str) -> str:
        return f"{'s3://' if self.url else ''}{self.where}/{name}"


def tpch(tables: Tables) -> object:
    """The Python package has the text of the queries, and the program has the extension for S3."""
    address = tables.url.removeprefix("http://")
    secret = f"CREATE SECRET (TYPE s3, KEY_ID 'any', SECRET 'anything', ENDPOINT '{address}', URL_STYLE 'path', USE_SSL false);"
    setup = ["SET autoinstall_known_extensions = false; LOAD httpfs;", secret if address else ""]
    views = [f"CREATE VIEW {name} AS FROM '{tables.path(name)}.parquet';" for name in TABLES]
    queries = [text for (text,) in duckdb.sql("SELECT query FROM tpch_queries()").fetchall()]
    done = subprocess.run([program("duckdb"), "-unsigned", "-csv", "-bail"], input="\n".join([*setup, *views, ".print results", *queries]),
                          capture_output=True, text=True, check=True)
    return done.stdout.partition("results")[2].count("\n")


def by_polars(tables: Tables) -> object:
    rows = polars.scan_parquet(tables.path("lineitem.parquet"), storage_options=tables.options)
    return rows.select(polars.col("l_quantity").sum()).collect().item()


def by_pyarrow(tables: Tables) -> object:
    files = pyarrow.fs.S3FileSystem(access_key="any", secret_key="anything", region="us-east-1", endpoint_override=tables.url)
    rows = pyarrow.parquet.read_table(f"{tables.where}/lineitem.parquet", columns=["l_quantity"], filesystem=files if tables.url else None)
    return pyarrow.compute.sum(rows["l_quantity"]).as_py()


def by_lance(tables: Tables) -> object:
    orders = lance.dataset(tables.path("orders.lance"), storage_options=tables.options)
    return orders.take(sorted(random.Random(1).sample(range(orders.count_rows()), 32)), ["o_comment"]).to_pylist()


ENGINES: dict[str, Callable[[Tables], object]] = {
    "DuckDB, 22 queries": tpch, "Polars, one column": by_polars, "pyarrow, one column": by_pyarrow, "Lance, 32 rows": by_lance}


def timed(engine: Callable[[Tables], object], tables: Tables) -> tuple[object, float]:
    began = time.monotonic()
    return engine(tables), time.monotonic() - began


def run(engine: Callable[[Tables], object], tables: Tables) -> tuple[object, float]:
    # The engines' threads would not survive a fork.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        return process.submit(timed, engine, tables).result()


def generate(home: pathlib.Path, origin: Origin) -> None:
    subprocess.run([program("tpchgen-cli"), "parquet", "-s", str(SCALE_FACTOR), "--output-dir", home], check=True)
    lance.write_dataset(pyarrow.parquet.read_table(home / "orders.parquet", columns=["o_orderkey", "o_comment"]), home / "orders.lance")
    origin.make("tpch")
    for file in filter(pathlib.Path.is_file, home.rglob("*")):
        assert once(origin.port, "PUT", f"/tpch/{file.relative_to(home)}", body=file.read_bytes()).status == 200


@pytest.mark.timeout(1200)
def test_queries(tmp_path: pathlib.Path) -> None:
    results: dict[str, dict[str, list[float]]] = {name: {} for name in ENGINES}
    with contextlib.ExitStack() as undo:
        origin = Origin()
        undo.callback(origin.stop)
        generate(tmp_path / "tables", origin)
        origin.set(total=RATE, far_ms=FAR_MS)
        node = Node(tmp_path / "node", mountpaths=1, origins=[origin.url])
        undo.callback(node.stop)
        node.start()
        assert once(node.port, "HEAD", "/s3/tpch").status == 200
        cached = Tables("tpch", node.url)
        cases = {"local": Tables(str(tmp_path / "tables")), "origin": Tables("tpch", origin.url),
                 "cold": cached, "warm": cached, "immutable": cached}
        for name, engine in list(ENGINES.items()) * ROUNDS:
            answers = []
            for case, tables in cases.items():
                if case == "immutable":
                    weir(node.url, "cache", "set", "s3://tpch", "--immutable")
                origin.reset()
                answer, seconds = run(engine, tables)
                answers.append(answer)
                results[name].setdefault(case, []).append(seconds)
                results[name].setdefault(f"{case} bytes", []).append(origin.counts()["bytes"])
            assert all(answer == answers[0] for answer in answers), name
            weir(node.url, "cache", "unset", "s3://tpch")
            weir(node.url, "evict", "--recursive", "s3://tpch")
    save_result(results)
