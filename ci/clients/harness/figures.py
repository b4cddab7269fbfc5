"""Helpers of the files that print figures."""

import json
import os
import pathlib
import statistics
import time

from .data import SHORT

# Set by `python perf/page`. A benchmark saves its result in this file.
RESULT = os.environ.get("WEIR_RESULT")


def scale(full: int, *, trial: int) -> int:
    """A count or size for a measurement, or for `python perf/page --trial`."""
    return trial if RESULT and SHORT else full


def save_result(result: object) -> None:
    print(text := json.dumps(result))
    if RESULT:
        pathlib.Path(RESULT).write_text(text)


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


def bar_chart(title, rows):
    """An SVG image with a bar for each name and value. Weir's bars are blue."""
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 {50 + 24 * len(rows)}" font-family="sans-serif" font-size="12">',
             '<rect width="100%" height="100%" fill="white"/>',
             f'<text x="10" y="20">{title}</text>']
    for number, (name, value) in enumerate(rows):
        y, width = 34 + 24 * number, value / max(value for _, value in rows) * 440
        parts.append(f'<text x="210" y="{y + 13}" text-anchor="end">{name}</text>'
                     f'<text x="{226 + width:.0f}" y="{y + 13}">{value:,.0f}</text>'
                     f'<rect x="220" y="{y}" width="{width:.1f}" height="18" fill="{"#0072b2" if "Weir" in name else "#999999"}"/>')
    return "\n".join([*parts, "</svg>\n"])
