"""dataset_memory.py objects|members [SAMPLES]: the memory that `weir.torch` adds to a host of 8 ranks with 4 workers each.

A mock node lists ten million samples of 110 KB, as objects or as an image and a label in shards, and serves zeros.
The baseline is the same job over a `range`.
"""

import http.server
import itertools
import json
import multiprocessing
import os
import random
import re
import struct
import sys
import time
from pathlib import Path

import torch
import weir
from weir.torch import DataLoader, Dataset

KIND, SAMPLES = sys.argv[1], int(sys.argv[2]) if sys.argv[2:] else 10_000_000
RANKS, WORKERS, BATCH, STEPS, PAGE = 8, 4, 64, 12, 2000
SIZES = [random.randrange(60_000, 160_000) for _ in range(PAGE)]
FORK = multiprocessing.get_context("fork")


def rows(names):
    times = (f"2026-01-01T00:00:00.{random.randrange(10**9):09}Z" for _ in names)
    return json.dumps([{"name": name, "size": str(SIZES[at % PAGE]), "atime": next(times)} for at, name in enumerate(names)])


def members():
    offset = 512
    for number, image in enumerate(SIZES):
        for extension, size in (b"jpg", image), (b"cls", 3):
            yield struct.pack("<BH13sQQI", 20, 13, b"%09d.%s" % (number, extension), offset, size, random.getrandbits(32))
            offset += (size + 1023) // 512 * 512


OBJECTS = rows([f"train/nPAGE/nPAGE_{number:04}.JPEG" for number in range(PAGE)])
SHARDS = rows([f"train/{number:05}.tar" for number in range(SAMPLES // PAGE)])
MEMBERS = bytes(8) + b"".join(members())


def frames(body, lists_members):
    """The response to a direct batch."""
    at, numbers = 0, itertools.count()
    while at < len(body):
        flags, at = body[at], at + 1
        for _ in range(1 + flags % 2):
            at += 2 + int.from_bytes(body[at:at + 2], "little")
        size = struct.unpack_from("<Q", body, at + 8)[0] if flags & 4 else SIZES[int(body[at - 9:at - 5])]
        at += 16 if flags & 4 else 0
        content = MEMBERS if lists_members else bytes(size)
        yield struct.pack("<IIQ8sQ", next(numbers), 200, len(content), body[at:at + 8], 0) + content
        at += 12 if flags & 16 else 8


class Node(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if "/direct" in self.path:
            answer = b"".join(frames(body, "members" in self.path))
        elif "/buckets/" in self.path:
            page = int(json.loads(body)["value"].get("continuation_token") or 0) + 1
            entries = OBJECTS.replace("PAGE", f"{page:08}") if KIND == "objects" else SHARDS
            token = f"{page:08}" if KIND == "objects" and page * PAGE < SAMPLES else ""
            answer = f'{{"uuid": "", "flags": 0, "continuation_token": "{token}", "entries": {entries}}}'.encode()
        else:
            answer = b'{"cluster": "mock", "gateways": [], "targets": []}'
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(answer), answer))

    do_GET = do_POST


def run_rank(rank, url, barrier, results):
    loader, index = torch.utils.data.DataLoader(range(SAMPLES), BATCH, num_workers=WORKERS), {}
    if url:
        dataset = Dataset("ais://images/train/", shards=KIND == "members", transform=len, client=weir.Client(url))
        assert len(dataset) == SAMPLES
        loader = DataLoader(dataset, BATCH, True, num_workers=WORKERS, rank=rank, world_size=RANKS, fingerprint=dataset.fingerprint)
        file = os.fstat(dataset._index.fileno())
        index = {file.st_ino: file.st_size}
    list(itertools.islice(batches := iter(loader), STEPS))
    barrier.wait()
    time.sleep(10)  # Every prefetch fills its budget.
    rollups = [Path(f"/proc/{process.pid}/smaps_rollup").read_text() for process in [FORK.current_process(), *FORK.active_children()]]
    results.put((sum(int(re.search(r"Pss_Anon: +(\d+)", text)[1]) << 10 for text in rollups), index))
    barrier.wait()
    del batches


def measure(url):
    """The MiB of all processes, and of their index files."""
    barrier, results = FORK.Barrier(RANKS), FORK.SimpleQueue()
    ranks = [FORK.Process(target=run_rank, args=(rank, url, barrier, results)) for rank in range(RANKS)]
    for rank in ranks:
        rank.start()
    for rank in ranks:
        rank.join()
        assert rank.exitcode == 0
    sizes, indexes = zip(*(results.get() for _ in ranks), strict=True)
    return sum(sizes) >> 20, sum(dict(file for index in indexes for file in index.items()).values()) >> 20


if __name__ == "__main__":
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Node)
    server.socket.listen(256)
    FORK.Process(target=server.serve_forever, daemon=True).start()
    (baseline, _), (processes, index) = measure(None), measure(f"http://127.0.0.1:{server.server_port}")
    print(f"{SAMPLES} {KIND}: index {index} MiB, processes {processes - baseline} MiB above the baseline of {baseline} MiB")
