"""Helpers of the files that print figures."""

import statistics
import time


def say(what, values):
    """Prints one number, or the median and the range of several."""
    values = [values] if isinstance(values, int | float) else list(values)
    digits = 3 if statistics.median(values) < 1 else 2
    spread = f" ({min(values):,.{digits}f}-{max(values):,.{digits}f})" if len(values) > 1 else ""
    print(f"\n{what}: {statistics.median(values):,.{digits}f}{spread}", end=" ", flush=True)


def timed(call, *arguments, **options):
    """The seconds that a call takes."""
    begin = time.monotonic()
    call(*arguments, **options)
    return time.monotonic() - begin
