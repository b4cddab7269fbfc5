"""The description of a benchmark, and the cells from which it makes its table."""

import statistics
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any


class Failure(Exception):
    """A requirement is missing, or a result is not valid."""


@dataclass(frozen=True)
class Figure:
    table: str
    plot_title: str = ""
    bars: Sequence[tuple[str, float]] = ()
    # A sentence for the project's README.
    headline: str = ""


@dataclass(frozen=True)
class Benchmark:
    name: str
    # A command line of `weir-perf`, or of `pytest`.
    command: str
    present: Callable[[Any], Figure]
    # The programs and Python packages whose versions the result records.
    needs: Sequence[str] = ()
    # Further flags of `weir-perf`: for a measurement, and for a trial.
    full: str = ""
    trial: str = ""
    memory_gib: int = 6
    # Twice its time on two slow cores.
    seconds_max: int = 240


def number(value: float) -> str:
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def spread(values: Sequence[float]) -> str:
    """The median, with the range if there are several values."""
    return number(statistics.median(values)) + (f" ({number(min(values))}-{number(max(values))})" if len(values) > 1 else "")


def ratios(own: Iterable[float], other: Iterable[float]) -> list[float]:
    """One ratio for each round."""
    return [a / b for a, b in zip(own, other, strict=True)]


def at_least(aim: float, value: float) -> str:
    return f"≥ {aim:g}: {'met' if value >= aim else '**missed**'}"


def at_most(aim: float, value: float) -> str:
    return f"≤ {aim:g}: {'met' if value <= aim else '**missed**'}"


def winner(cost: float, peers: dict[str, float]) -> str:
    """Names every peer whose cost is below Weir's."""
    better = [name for name, other in peers.items() if other < cost]
    return f"**{' and '.join(better)} {'win' if better[1:] else 'wins'}**" if better else "Weir wins"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    rule = ["---", *["---:"] * (len(head) - 1)]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in [head, rule, *rows])
