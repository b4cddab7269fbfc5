"""Four processes save a distributed checkpoint of PyTorch, with write-back and into a protected bucket. It runs only by name:

    pytest perf/figures/checkpoint_figures.py -s

It needs the environment of the training guide. perf/reports/checkpoints has the results.

Aims: write-back takes at most 1.2 times as long as a protected bucket, and uploads at 0.9 of the origin's rate.
"""

import contextlib
import multiprocessing
import os
import time
from collections.abc import Callable, Iterator

import pytest
from harness import data
from harness.cluster import Cluster
from harness.figures import say
from harness.node import weir
from harness.origin import Origin
from harness.ports import free_port

RANKS, BYTES, RATE, ROUNDS = 4, (64 if data.SHORT else 2048) * data.MIB, 20_000_000, 3


def rank(number, port, url, size, orders, results):
    """Carries out each order, and reports the seconds until all ranks have ended it."""
    import torch
    import torch.distributed.checkpoint as checkpoints
    from s3torchconnector import S3ClientConfig
    from s3torchconnector.dcp import S3StorageReader, S3StorageWriter

    os.environ.update(AWS_ENDPOINT_URL=url, AWS_EC2_METADATA_DISABLED="true", GLOO_SOCKET_IFNAME="lo")
    torch.distributed.init_process_group("gloo", f"tcp://127.0.0.1:{port}", rank=number, world_size=RANKS)
    state = {f"{number}.{layer}": torch.rand(size // RANKS // 8 // 4) for layer in range(8)}
    for what, path in iter(orders.get, None):
        place = {"region": "us-east-1", "path": path, "s3client_config": S3ClientConfig(force_path_style=True, unsigned=True)}
        loaded = {name: torch.empty_like(tensor) for name, tensor in state.items() if what == "load"}
        torch.distributed.barrier()
        began = time.monotonic()
        if what == "save":
            checkpoints.save(state, storage_writer=S3StorageWriter(**place))
        else:
            checkpoints.load(loaded, storage_reader=S3StorageReader(**place))
        torch.distributed.barrier()
        results.put((time.monotonic() - began, all(torch.equal(tensor, state[name]) for name, tensor in loaded.items())))


@contextlib.contextmanager
def ranks(url: str, size: int) -> Iterator[Callable[[str, str], float]]:
    """Yields a function that has all ranks save or load a path, and returns the seconds."""
    context, port = multiprocessing.get_context("fork"), free_port()
    orders, results = [context.Queue() for _ in range(RANKS)], context.Queue()

    def order(*what: str) -> float:
        for each in orders:
            each.put(what)
        times, are_equal = zip(*(results.get(timeout=600) for _ in orders), strict=True)
        assert all(are_equal)
        return max(times)

    with contextlib.ExitStack() as undo:
        for number in range(RANKS):
            process = context.Process(target=rank, args=(number, port, url, size, orders[number], results), daemon=True)
            process.start()
            undo.callback(process.kill)
        yield order


@pytest.mark.timeout(1800)
def test_a_save_waits_only_for_the_disks(tmp_path):
    origin = Origin(total=RATE, far_ms=50, keep=0, copies=1)
    origin.make("far")
    cluster = Cluster(tmp_path, hosts=3, mountpaths=1, shards=1, buffers=256, origins=[origin.url])
    seconds = {"near": [], "far": []}
    with contextlib.ExitStack() as undo:
        undo.callback(origin.stop)
        undo.callback(cluster.stop)
        cluster.start()
        order = undo.enter_context(ranks(cluster.url, BYTES))
        weir(cluster.url, "cluster", "wait")
        weir(cluster.url, "create", "ais://near", "-p", "ec.enabled=true", "-p", "ec.parity_slices=1", "-p", "ec.objsize_limit=-1")
        weir(cluster.url, "cache", "set", "s3://far", "--write-back")
        order("save", "s3://near/0")
        for step in range(1, ROUNDS + 1):
            weir(cluster.url, "flush", "s3://far", "--discard", "--force")
            weir(cluster.url, "rm", "-r", f"ais://near/{step - 1}/")
            for bucket in seconds:
                seconds[bucket].append(order("save", f"s3://{bucket}/{step}"))
        saved = time.monotonic()
        load = order("load", f"s3://far/{ROUNDS}")
        assert not origin.counts()["get_total"]
        weir(cluster.url, "flush", "s3://far")
        upload = time.monotonic() - saved
    say("seconds for a protected bucket", seconds["near"])
    say("with write-back", seconds["far"])
    say("ratio", (far / near for near, far in zip(*seconds.values(), strict=True)))
    say("seconds to load at once", load)
    say("share of the origin's rate, from the end of the save on", BYTES / upload / RATE)
