"""Every feature beside its peer, at two sizes.

`python perf/page features` runs it. To measure only some rows, run it with pytest, and set WEIR_ROWS to a regular expression.
"""

import contextlib
import os
import pathlib
import re
import time

from feature_rows import ONE_HOST, THREE_HOSTS
from feature_site import Row, Site, measure
from harness.figures import save_result, scale

# If a run ends within this many seconds, the figure is the median of three.
REPEAT_SECONDS = scale(1, trial=0)


def median(site: Site, row: Row, count: int, is_weir: bool) -> tuple[float, int]:
    began, runs = time.monotonic(), [measure(site, row, count, is_weir)]
    if time.monotonic() < began + REPEAT_SECONDS:
        runs += [measure(site, row, count, is_weir) for _ in range(2)]
    return sorted(runs)[len(runs) // 2]


def test_features(tmp_path: pathlib.Path) -> None:
    results = []
    for hosts, rows in (1, ONE_HOST), (3, THREE_HOSTS):
        with contextlib.ExitStack() as running:
            chosen = [row for row in rows if re.search(os.environ.get("WEIR_ROWS", ""), f"{hosts}: {row.name}")]
            site = Site(running, tmp_path / str(hosts), hosts) if chosen else None
            for row in chosen:
                assert site
                counts = [max(1, row.count // 10), scale(row.count, trial=max(1, row.count // 10))]
                own, peer = ([median(site, row, count, is_weir) for count in counts] for is_weir in (True, False))
                results.append({"hosts": hosts, "name": row.name, "count": row.count, "aim": row.aim, "weir": own, "peer": peer})
                print(f"{hosts}: {row.name:40} {own[0][0] / peer[0][0]:6.2f} {own[1][0] / peer[1][0]:6.2f} | "
                      f"{own[1][0]:6.2f} s {own[1][1]:5} | {peer[1][0]:6.2f} s {peer[1][1]:5}", flush=True)
    save_result(results)
