"""The counts and findings of a soak test. A finding is printed at once, and the run goes on."""

import collections
import contextlib
import threading
import time
from collections.abc import Collection, Iterator


class Violation(Exception):
    """A wrong result, which no event excuses."""


class Report:
    def __init__(self) -> None:
        self.counts: collections.Counter[str] = collections.Counter()
        self.findings: list[str] = []
        self._began, self._lock = time.monotonic(), threading.RLock()
        # The latest end of each kind of event. It is infinite while the event lasts.
        self._event_ends: dict[str, float] = {}
        # The start and the end of each finished event, by the clock that dates objects.
        self.event_times: list[tuple[float, float]] = []
        self._counts_at_last_check = self.counts.copy()

    def say(self, line: str) -> None:
        with self._lock:
            print(f"{time.strftime('%H:%M:%S', time.gmtime())} {time.monotonic() - self._began:5.0f} s  {line}", flush=True)

    def count(self, name: str, amount: int = 1) -> None:
        with self._lock:
            self.counts[name] += amount

    def add_finding(self, text: str) -> None:
        self.findings.append(text)
        self.say(f"FINDING {text}")

    def had_event(self, names: Collection[str], since: float) -> bool:
        return any(self._event_ends.get(name, 0) >= since for name in names)

    @contextlib.contextmanager
    def event(self, name: str) -> Iterator[None]:
        self._event_ends[name], began = float("inf"), time.time()
        with self.checking(f"event {name}"):
            yield
            self.count(f"events: {name}")
        self._event_ends[name] = time.monotonic()
        self.event_times.append((began, time.time()))

    @contextlib.contextmanager
    def checking(self, what: str, may_fail_during: Collection[str] = ()) -> Iterator[None]:
        """Turns an exception into a finding. A failed call is only counted if it overlaps one of the named events."""
        began = time.monotonic()
        try:
            yield
        except Exception as error:
            text = f"{what}: {type(error).__name__}: {' '.join(str(error).split())}"
            if not isinstance(error, Violation) and self.had_event(may_fail_during, began):
                self.count(f"{what}: allowed failures")
                self.say(f"allowed failure of {text}")
            else:
                self.add_finding(text)

    def check_progress(self, names: Collection[str]) -> None:
        """Each of these counts must have risen since the previous call."""
        with self._lock:
            for name in names:
                if self.counts[name] <= self._counts_at_last_check[name]:
                    self.add_finding(f"no progress of '{name}': still {self.counts[name]}")
            self._counts_at_last_check = self.counts.copy()

    def summary(self) -> str:
        with self._lock:
            rows = [*sorted(self.counts.items()), ("findings", len(self.findings))]
        return "\n".join(f"{count:16,}  {name}" for name, count in rows)
