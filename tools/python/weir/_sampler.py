"""The order of a loader, and its position in that order."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from torch.utils.data import BatchSampler, DistributedSampler

from weir import ChangedError, _ranks
from weir._layout import Layout
from weir._native import Schedule

# Turns lists of indices into batches.
Load = Callable[[Iterable[Any]], Iterator[Any]]


class Plan(NamedTuple):
    """The arguments of a `Schedule`."""

    samples: int
    shuffle: tuple[int, int] | None
    positions: tuple[int, int]
    batch_size: int
    rank: int
    ranks: int

    def batch_count(self) -> int:
        schedule = Schedule(*self)
        steps = schedule.steps()
        return steps - 1 if steps and not schedule.batch(steps - 1) else steps

    def batches(self) -> Iterator[list[int]]:
        return map(Schedule(*self).batch, range(self.batch_count()))


class Sampler(DistributedSampler[int]):
    """Gives each sample to exactly one rank in each epoch. Frameworks leave a `DistributedSampler` in place, and call its `set_epoch`."""

    # Where the next pass begins. None once a pass has used that, so that each pass has its own epoch.
    _next: tuple[int, int] | None
    # Identifies the pass that began there.
    _pass: object
    # Whether an abandoned pass leaves the epoch as it is, because a framework sets each epoch.
    _keeps_epoch = False

    def __init__(
        self, dataset: Any, shape: tuple[int, bool], seed: int | None, place: tuple[int, int] | None, *, uneven: bool, compares: bool
    ) -> None:
        # The base class would fix the rank now, but frameworks make their process group later.
        self.dataset, self.layout, self.drop_last = dataset, Layout(dataset), shape[1]
        self._seed, self._place, self._uneven, self._compares = seed, place, uneven, compares
        # The loader's `batch_size` and `drop_last`.
        self._shape = shape
        # The state of a checkpoint, until a pass has used it.
        self._loaded: Mapping[str, Any] | None = None
        self._epoch_offset = 0
        # Whether the next batch may be only a look, and whether an iterator has been made but not used.
        self._may_peek, self.has_iterator = True, False
        self._seek(0, 0)

    @property
    def rank(self) -> int:
        return (self._place or _ranks.place())[0]

    @property
    def num_replicas(self) -> int:
        return (self._place or _ranks.place())[1]

    @property
    def shuffle(self) -> bool:
        return self._seed is not None

    @property
    def seed(self) -> int:
        return self._seed or 0

    @property
    def num_samples(self) -> int:
        plan = self.plan(*self._shape, 0, 0)
        schedule = Schedule(*plan)
        full = max(schedule.steps() - 2, 0)
        return full * plan.batch_size + sum(len(schedule.batch(step)) for step in range(full, schedule.steps()))

    @property
    def total_size(self) -> int:
        return len(self.dataset)

    @property
    def has_peers(self) -> bool:
        return (self._compares or not self._place) and _ranks.has_group() and self.num_replicas > 1

    def __iter__(self) -> Iterator[int]:
        return itertools.chain.from_iterable(self.checked_plan(*self._shape).batches())

    def set_epoch(self, epoch: int) -> None:
        """Selects the epoch of the next pass. A loaded position in that epoch stays."""
        if self._loaded and epoch + self._epoch_offset < self._loaded["epoch"]:
            # The caller counts the passes of this process, as Lightning Fabric does.
            self._epoch_offset = self.epoch - epoch
        self.select(epoch + self._epoch_offset)
        self._keeps_epoch = True
        # Lightning makes its iterator before it sets the epoch, and goes on with the checkpoint's count of batches.
        if self._loaded and self.has_iterator and 0 < self._position < len(self.dataset):
            saved, now = self._loaded.get("step_size"), self._shape[0] * self.num_replicas
            if saved not in (None, now):
                raise ValueError(
                    f"the checkpoint is within an epoch and has {saved} samples in a step of all ranks, but this job has {now}. "
                    f"Lightning would skip samples or validation: use batch_size={saved}/ranks, or a checkpoint from the end of an epoch"
                )

    def select(self, epoch: int) -> None:
        self._keeps_epoch = False
        self._seek(epoch, self._loaded["position"] if self._loaded and self._loaded["epoch"] == epoch else 0)

    def state_dict(self) -> dict[str, Any]:
        """The job's position after the batches that the loop has received. It is the same on all ranks."""
        layout = self.layout
        dataset = {"fingerprint": layout.fingerprint, "location": layout.location, "content": layout.content}
        order = {"seed": self._seed, "epoch": self.epoch, "position": self._position, "step_size": self._shape[0] * self.num_replicas}
        return dataset | order | layout.order_state()

    def load_state_dict(self, state: Mapping[str, Any], *, strict: bool = True) -> None:
        """Makes the next pass continue from `state`. Without `strict`, it takes the position into a changed dataset."""
        layout = self.layout
        layout.restore_order(state)
        is_moved = state.get("location") != layout.location and state.get("content") == layout.content
        if strict and state["fingerprint"] != layout.fingerprint and not is_moved:
            raise ChangedError(
                f"the dataset has the fingerprint {layout.fingerprint}, but the checkpoint has {state['fingerprint']}: samples were added, "
                "replaced or deleted, or a split differs. To resume anyway, with some samples repeated or skipped in this epoch, "
                "make the loader with strict=False"
            )
        self._seed, self._epoch_offset, self._may_peek, self.has_iterator = state["seed"], 0, True, False
        self._loaded = {**state, "position": min(state["position"], len(self.dataset))}
        self.select(state["epoch"])
        if not Schedule(*self.plan(*self._shape, *self._start())).steps():
            self.select(self.epoch + 1)

    def plan(self, batch_size: int, drop_last: bool, epoch: int, start: int) -> Plan:
        samples, (rank, ranks) = len(self.dataset), self._place or _ranks.place()
        dropped = (samples - start) % (batch_size * ranks) if drop_last else 0
        shuffle = None if self._seed is None else (self._seed % 2**64, epoch)
        return Plan(samples, shuffle, (start, samples - dropped), batch_size, rank, ranks)

    def checked_plan(self, batch_size: int, drop_last: bool) -> Plan:
        """The plan of the next pass."""
        if not self._place:
            _ranks.check_place()
        plan = self.plan(batch_size, drop_last, *self._start())
        if not self._uneven and plan._replace(rank=plan.ranks - 1).batch_count() < Schedule(*plan).steps():
            raise ValueError(
                f"{len(range(*plan.positions))} samples in batches of {plan.batch_size} leave some of {plan.ranks} ranks without a last "
                "batch, which would hang DDP. Pass drop_last=True, or uneven=True if the loop allows that"
            )
        return plan

    def run(self, load: Load) -> Iterator[Any]:
        """Makes a pass. Only the batches that the loop has received count for the state."""
        if self._pass and not self.has_iterator and not self._keeps_epoch:
            # This iterator was made before the last pass began, as in `zip(loader, loader)`. So that pass is no look.
            self._next = None
        plan, (epoch, start) = self.checked_plan(*self._shape), self._start()
        self._seek(epoch, start)
        self._pass = this_pass = object()
        self.has_iterator = False
        schedule, count, received = Schedule(*plan), plan.batch_count(), 0
        # A look at the first batch, which one rank may take alone, is not compared, unless that batch is some rank's last.
        compared = min(count, 2, plan._replace(rank=plan.ranks - 1).batch_count() or 1)
        comparison = None if count else self._compare(plan)
        for received, batch in enumerate(load(plan.batches()), 1):
            if received == compared:
                comparison = self._compare(plan)
            if received == count and comparison and not self._place:
                comparison.wait_for_all()
            # Other ranks may begin at any time, but a request in each step would load the store.
            if comparison and (received == count or (received - 2).bit_count() == 1):
                comparison.check()
            if self._pass is this_pass and (received == count or not self._may_peek):
                self._next, self._loaded = (epoch, 0) if self._keeps_epoch else None, None
            self.epoch, self._position, self._may_peek = epoch, schedule.position(received), False
            yield batch
        if received < count:
            raise RuntimeError(f"a StopIteration from the dataset or collate_fn ended the epoch after {received} of {count} batches")
        if self._pass is this_pass:
            self._loaded = None
            self._seek(epoch + 1, 0)

    def _compare(self, plan: Plan) -> _ranks.Comparison | None:
        if not self.has_peers:
            return None
        order = f"(seed, epoch) {plan.shuffle}, positions {plan.positions} and batch size {plan.batch_size}"
        return _ranks.Comparison(self.layout.location, plan.ranks, self.layout.fingerprint, order)

    def _start(self) -> tuple[int, int]:
        return self._next or (self.epoch + 1, 0)

    def _seek(self, epoch: int, position: int) -> None:
        self.epoch, self._position = epoch, position
        self._next, self._pass = (epoch, position), None


class Batches(BatchSampler):
    """The batches of a `Sampler`. A framework may rebuild this around another sampler, or give it to a loader of its own."""

    # The loader's workers, if the batches are to carry hints. A rebuilt sampler has none, because its batches may be saved.
    workers: int | None = None

    def __iter__(self) -> Iterator[list[int]]:
        if not isinstance(self.sampler, Sampler):
            yield from super().__iter__()
            return
        plan = self.sampler.checked_plan(self.batch_size, self.drop_last)
        layout, presence, count = self.sampler.layout, None, plan.batch_count()
        if self.sampler.has_peers and not self.sampler._place:
            presence = _ranks.Comparison(f"batches/{layout.location}", plan.ranks, "", "")
        batches = plan.batches() if self.workers is None else layout.with_hints(plan.batches(), self.workers, is_divided=plan.ranks > 1)
        for number, batch in enumerate(batches, 1):
            if presence and number == count:
                presence.wait_for_all()
            yield batch

    def __len__(self) -> int:
        if not isinstance(self.sampler, Sampler):
            return int(super().__len__())
        return self.sampler.plan(self.batch_size, self.drop_last, 0, 0).batch_count()

    def set_epoch(self, epoch: int) -> None:
        if hasattr(self.sampler, "set_epoch"):
            self.sampler.set_epoch(epoch)


class OtherOrder:
    """The position in the batches of any other sampler. A resume skips those that the loop has received."""

    def __init__(self, dataset: Any, batches: Any) -> None:
        self.layout, self.has_iterator, self._batches = Layout(dataset), False, batches
        self._sampler: Any = batches if hasattr(batches, "set_epoch") else getattr(batches, "sampler", None)
        self._passes = self._received = 0
        # The epoch of a loaded state, and the batches that its pass will skip.
        self._skips: dict[int, int] = {}
        self._is_running = False

    @property
    def epoch(self) -> int:
        return int(getattr(self._sampler, "epoch", self._passes))

    def select(self, epoch: int) -> None:
        if hasattr(self._sampler, "set_epoch"):
            self._sampler.set_epoch(epoch)
        self._passes, self._received, self._is_running = epoch, self._skips.get(epoch, 0), False

    def state_dict(self) -> dict[str, Any]:
        return {"epoch": self.epoch, "batches": self._received, "length": self._length()} | self.layout.order_state()

    def load_state_dict(self, state: Mapping[str, Any], *, strict: bool = True) -> None:
        if "batches" not in state:
            raise ValueError("the checkpoint is of a loader without `sampler` and `batch_sampler`")
        self.layout.restore_order(state)
        if state["batches"] == state["length"]:
            self._skips = {}
            return self.select(state["epoch"] + 1)
        if strict and state["batches"] and state["length"] != self._length():
            raise ValueError(
                f"the checkpoint is within an epoch of {state['length']} batches, but this sampler has {self._length()}. "
                "Keep the batch size and the number of ranks, or make the loader with strict=False"
            )
        self._skips = {state["epoch"]: state["batches"]}
        return self.select(state["epoch"])

    def run(self, load: Load) -> Iterator[Any]:
        self._passes += self._is_running
        self._received, self._skips, self._is_running = self._skips.get(self.epoch, 0), {}, True
        for received, batch in enumerate(load(itertools.islice(self._batches, self._received, None)), self._received + 1):
            self._received = received
            yield batch

    def _length(self) -> int | None:
        try:
            return len(self._batches)
        except TypeError:
            return None
