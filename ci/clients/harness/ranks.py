"""Jobs of several ranks over a dataset of numbers, which note the samples of each epoch."""

import contextlib

from . import forks
from .mount_site import Site
from .ports import free_port

TRAIN, VAL, GLOBAL_BATCH = 50, 14, 12


def number(sample):
    return int(sample["data"])


@contextlib.contextmanager
def served(scratch, module):
    """Yields a function that runs `work` of this module on some ranks, and returns their results."""
    import weir

    def run(work, launcher, ranks, directory, *arguments):
        shared = {"MASTER_ADDR": "127.0.0.1", "MASTER_PORT": free_port()}
        started = [forks.Fork(directory, f"{module}.{work}", directory, shared | launcher(rank, ranks), (credentials, bucket), *arguments)
                   for rank in range(ranks)]
        return [fork.result() for fork in started]

    with Site(scratch("site")) as site, forks.preloaded(module, GLOO_SOCKET_IFNAME="lo", OMP_NUM_THREADS="1", HF_HUB_OFFLINE="1"):
        credentials, bucket = site.credentials("root"), f"ais://{site.bucket()}"
        client = weir.Client(credentials=credentials)
        for part, count in ("train", TRAIN), ("val", VAL):
            for value in range(count):
                client.write(f"{bucket}/{part}/{value:02}", b"%d" % value)
        yield run


def datasets(place, transform=number):
    import weir.torch

    client, bucket = weir.Client(credentials=place[0]), place[1]
    return [weir.torch.Dataset(f"{bucket}/{part}", client=client, transform=transform) for part in ("train", "val")]


def torchrun(rank, ranks):
    return {"TORCHELASTIC_RUN_ID": "job", "RANK": rank, "LOCAL_RANK": rank, "GROUP_RANK": 0, "WORLD_SIZE": ranks, "LOCAL_WORLD_SIZE": ranks}


def slurm(rank, ranks):
    return {"SLURM_NTASKS": ranks, "SLURM_NTASKS_PER_NODE": ranks, "SLURM_PROCID": rank, "SLURM_LOCALID": rank, "SLURM_NODEID": 0,
            "SLURM_JOB_NAME": "job"}


def steps(results):
    """The samples of all ranks in each step, by the step's number."""
    return {step: sorted(value for result in results for value in result[step]) for step in results[0]}


def assert_whole_epochs(by_step, epochs):
    per_epoch = -(-TRAIN // GLOBAL_BATCH)
    assert sorted(by_step) == list(range(epochs * per_epoch))
    orders = [tuple(value for step in range(per_epoch) for value in by_step[epoch * per_epoch + step]) for epoch in range(epochs)]
    assert len(set(orders)) == epochs and all(sorted(order) == list(range(TRAIN)) for order in orders)
