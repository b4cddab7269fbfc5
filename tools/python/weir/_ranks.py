"""Finds this process's rank, and compares a pass with that of other ranks. It uses the group's store, because a collective could hang."""

import collections
import contextlib
import os
import time
import warnings

import torch.distributed as dist

from weir import ChangedError

# How long rank 0 waits before its last batch for any other rank to begin the pass. Only it evaluates alone or dispatches batches.
ALONE_SECONDS = 60
# How long a rank waits otherwise. Rank 0 may be saving a checkpoint. NCCL would end the job after 600 s.
LATE_SECONDS = 540

# The passes of this process over each dataset.
_passes: collections.Counter[str] = collections.Counter()


def has_group() -> bool:
    return bool(dist.is_available() and dist.is_initialized())


def place() -> tuple[int, int]:
    """The rank and the number of ranks."""
    return (dist.get_rank(), dist.get_world_size()) if has_group() else (0, 1)


def check_place() -> None:
    """Checks that `place` can be taken for the place among the data-parallel ranks."""
    if not has_group() and int(os.environ.get("WORLD_SIZE") or 1) > 1:
        warnings.warn("each rank reads all samples until init_process_group is called. To choose, pass rank and world_size", stacklevel=2)
    if has_group() and any(len(ranks) < dist.get_world_size() for ranks in dist.distributed_c10d._world.pg_group_ranks.values()):
        raise ValueError(
            "this job has subgroups of ranks, as for tensor parallelism, so the loader cannot know which ranks need the same samples. "
            "Pass the data-parallel rank and world_size, such as mesh['data_parallel'].get_local_rank() and .size(). "
            "If all ranks are data-parallel, pass those of torch.distributed"
        )


class Comparison:
    """Compares the listing and the order of a pass among the ranks that have begun it.

    torchrun keeps its store across restarts, and gives the ranks no common name for an attempt. So each rank overwrites
    one key, and reads it later. The value is then from a live rank, and if any ranks differ, one of them sees it.
    """

    def __init__(self, location: str, ranks: int, fingerprint: str, order: str) -> None:
        self._dataset, self._fingerprint, self._order = f"weir/{ranks}/{location}", fingerprint, order
        _passes[self._dataset] += 1
        self._store, self._key = dist.distributed_c10d._get_default_store(), f"{self._dataset}/{_passes[self._dataset]}"
        self._arrivals, self._ranks = f"{self._key}/ranks", ranks
        # The store ends with the rank that hosts it, which may have finished its work.
        with contextlib.suppress(RuntimeError):
            self._store.set(self._key, f"{fingerprint} {order}")
            # A rank counts once, however often it restarts.
            if self._store.add(f"{self._arrivals}/{dist.get_rank()}", 1) == 1:
                self._store.add(self._arrivals, 1)

    def check(self) -> None:
        """Raises if the last rank to begin this pass has another listing or another order."""
        try:
            fingerprint, _, order = self._store.get(self._key).decode().partition(" ")
        except RuntimeError:
            return
        if fingerprint != self._fingerprint:
            raise ChangedError(
                f"this rank's dataset has the fingerprint {self._fingerprint}, but another rank's has {fingerprint}. "
                "Use index_dir to keep one listing while objects change, and give random_split the same seed on all ranks"
            )
        if order != self._order:
            raise ValueError(
                f"this rank has {self._order}, but another has {order}. All ranks need the same arguments and the same state. "
                "If each rank has its own generator, pass one seed as well"
            )

    def wait_for_all(self) -> None:
        """Raises unless all ranks begin this pass, because nobody would read the shares of the others."""
        began = time.monotonic()
        while (arrived := self._arrived()) < self._ranks:
            waited = time.monotonic() - began
            if waited >= (ALONE_SECONDS if arrived == 1 and dist.get_rank() == 0 else LATE_SECONDS):
                raise RuntimeError(
                    f"the loader divides its samples among {self._ranks} ranks, but only {arrived} began this pass within {waited:.0f} s. "
                    "To read all samples on one rank, also for Accelerate's dispatch_batches, make a loader with rank=0 and world_size=1. "
                    "If the other ranks are only late, pass each its rank and world_size"
                )
            time.sleep(min(0.001 + waited / 4, 1))

    def _arrived(self) -> int:
        with contextlib.suppress(RuntimeError):
            return int(self._store.add(self._arrivals, 0))
        return self._ranks
