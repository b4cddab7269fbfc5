"""A second epoch, a model load and a checkpoint, each by the same client with Weir and with the origin alone.

`python perf/page origin` runs it. The origin's limits decide its own times, so these are measured once.
"""

import contextlib
import json
import multiprocessing
import os
import pathlib
import random
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import runai_model_streamer
import s3torchconnector.dcp  # noqa: F401 (imported once, for all forked ranks)
from checkpoint_ranks import ranks
from harness import data
from harness.cluster import Cluster
from harness.figures import save_result, scale
from harness.node import weir
from harness.origin import Origin
from harness.programs import aws_environment
from harness.wire import once
from obstore.store import S3Store

RATE, FAR_MS, ROUNDS = 50_000_000, 30, scale(3, trial=1)
SAMPLES, SAMPLE_BYTES, READERS = scale(2000, trial=50), 110_000, 32
MODEL_BYTES, TENSORS = scale(256, trial=8) * data.MIB, 16


def epoch(url: str) -> float:
    store = S3Store("data", endpoint=url, region="us-east-1", skip_signature=True, client_options={"allow_http": True})
    keys = [f"sample{number:08}" for number in random.sample(range(SAMPLES), SAMPLES)]
    began = time.monotonic()
    with ThreadPoolExecutor(READERS) as readers:
        assert sum(readers.map(lambda key: len(store.get(key).bytes()), keys)) == SAMPLES * SAMPLE_BYTES
    return time.monotonic() - began


def model_file() -> bytes:
    size = MODEL_BYTES // TENSORS
    head = json.dumps({f"layer{n}": {"dtype": "U8", "shape": [size], "data_offsets": [n * size, (n + 1) * size]} for n in range(TENSORS)})
    return len(head).to_bytes(8, "little") + head.encode() + data.content("model", MODEL_BYTES)


def load_model(url: str) -> float:
    os.environ.update(aws_environment(), AWS_ENDPOINT_URL=url, RUNAI_STREAMER_S3_USE_VIRTUAL_ADDRESSING="0")
    began = time.monotonic()
    with runai_model_streamer.SafetensorsStreamer() as streamer:
        streamer.stream_file("s3://data/model.safetensors")
        assert sum(tensor.numel() for _, tensor in streamer.get_tensors()) == MODEL_BYTES
        return time.monotonic() - began


def reads(read: Callable[[str], float], size: int, origin: Origin, url: str) -> dict[str, list[float]]:
    def seconds(url: str) -> float:
        # The clients read their settings once, and their threads would not survive a later fork.
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
            return process.submit(read, url).result()

    cases: dict[str, list[float]] = {"bytes": [size], "origin": [seconds(origin.url)], "cold": [seconds(url)]}
    origin.reset()
    cases["weir"] = [seconds(url) for _ in range(ROUNDS)]
    assert origin.counts()["bytes"] == 0
    return cases


def checkpoints(origin: Origin, url: str) -> dict[str, list[float]]:
    cases: dict[str, list[float]] = {"bytes": [MODEL_BYTES], "weir": []}
    origin.make("saves")
    origin.set(keep=0, total=0, copies=1)
    with ranks(origin.url, MODEL_BYTES) as save:
        save("s3://saves/warm-up")
        origin.set(total=RATE)
        cases["origin"] = [save("s3://saves/alone")]
    weir(url, "cache", "set", "s3://saves", "--write-back")
    with ranks(url, MODEL_BYTES) as save:
        for step in range(ROUNDS):
            origin.set(total=RATE)
            cases["weir"].append(save(f"s3://saves/{step}"))
            # The upload ends between two checkpoints.
            origin.set(total=0)
            weir(url, "flush", "s3://saves")
    return cases


def test_beside_the_origin_alone(tmp_path: pathlib.Path) -> None:
    with contextlib.ExitStack() as undo:
        origin = Origin()
        undo.callback(origin.stop)
        origin.make("data", "sample", SAMPLE_BYTES, count=SAMPLES)
        assert once(origin.port, "PUT", "/data/model.safetensors", body=model_file()).status == 200
        origin.set(total=RATE, far_ms=FAR_MS)
        cluster = Cluster(tmp_path, hosts=3, mountpaths=1, shards=1, buffers=256, origins=[origin.url])
        undo.callback(cluster.stop)
        cluster.start()
        weir(cluster.url, "cluster", "wait")
        save_result({"second epoch": reads(epoch, SAMPLES * SAMPLE_BYTES, origin, cluster.url),
                     "model load": reads(load_model, MODEL_BYTES, origin, cluster.url),
                     "checkpoint": checkpoints(origin, cluster.url)})
