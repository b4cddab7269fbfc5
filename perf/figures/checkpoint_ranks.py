"""The four processes that save a distributed checkpoint of PyTorch for origin_figures.py."""

import contextlib
import multiprocessing
import os
import time
from collections.abc import Callable, Iterator

from harness.ports import free_port

RANKS = 4


def rank(number, port, url, size, orders, results):
    """Saves to each path that it is given, and reports the seconds until all ranks have saved."""
    import torch
    import torch.distributed.checkpoint as checkpoints
    from s3torchconnector import S3ClientConfig
    from s3torchconnector.dcp import S3StorageWriter

    os.environ.update(AWS_ENDPOINT_URL=url, AWS_EC2_METADATA_DISABLED="true", GLOO_SOCKET_IFNAME="lo")
    torch.distributed.init_process_group("gloo", f"tcp://127.0.0.1:{port}", rank=number, world_size=RANKS)
    state = {f"{number}.{layer}": torch.rand(size // RANKS // 8 // 4) for layer in range(8)}
    for path in iter(orders.get, None):
        place = {"region": "us-east-1", "path": path, "s3client_config": S3ClientConfig(force_path_style=True, unsigned=True)}
        torch.distributed.barrier()
        began = time.monotonic()
        checkpoints.save(state, storage_writer=S3StorageWriter(**place))
        torch.distributed.barrier()
        results.put(time.monotonic() - began)


@contextlib.contextmanager
def ranks(url: str, size: int) -> Iterator[Callable[[str], float]]:
    """Yields a function that has all ranks save to a path, and returns the seconds."""
    context, port = multiprocessing.get_context("fork"), free_port()
    orders, results = [context.Queue() for _ in range(RANKS)], context.Queue()

    def save(path: str) -> float:
        for each in orders:
            each.put(path)
        return max(results.get(timeout=600) for _ in orders)

    with contextlib.ExitStack() as undo:
        for number in range(RANKS):
            process = context.Process(target=rank, args=(number, port, url, size, orders[number], results), daemon=True)
            process.start()
            undo.callback(process.kill)
        yield save
