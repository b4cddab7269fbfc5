"""The reader of mount_figures.py. It prepares a pass, waits for a line, and prints the CPU seconds of the pass."""

import os
import socket
import sys
import time
import urllib.parse
from collections.abc import Callable

ROOM = memoryview(bytearray(1 << 20))


def read(path: str) -> None:
    os.stat(path)
    file = os.open(path, os.O_RDONLY)
    while os.readv(file, [ROOM]):
        pass
    os.close(file)


def getter(url: urllib.parse.SplitResult) -> Callable[[str], None]:
    """The cheapest client: one connection, and a prepared head. The URL's fragment is its token."""
    line = socket.create_connection((url.hostname, url.port))
    rest = f" HTTP/1.1\r\nHost: {url.netloc}\r\nAuthorization: Bearer {url.fragment}\r\n\r\n"

    def get(path: str) -> None:
        line.sendall(f"GET {path}{rest}".encode())
        left, head = -line.recv_into(ROOM), bytes(ROOM[:1024]).lower()
        assert head.startswith(b"http/1.1 200"), head
        left += head.index(b"\r\n\r\n") + 4 + int(head.split(b"content-length: ")[1].split(b"\r")[0])
        while left:
            left -= line.recv_into(ROOM)

    return get


def work_of(way: str, place: str, names: list[str]) -> Callable[[], object]:
    if way == "get":
        url = urllib.parse.urlsplit(place)
        each, place = getter(url), url.path
    else:
        each = read
    return lambda: [each(f"{place}/{name}") for name in names]


def main() -> None:
    """Each line of the input asks for one pass: a place, and the names in it."""
    for line in sys.stdin:
        way, place, *names = line.split()
        work = work_of(way, place, names)
        print(flush=True)
        sys.stdin.readline()
        begin = time.process_time()
        work()
        print(time.process_time() - begin, flush=True)


if __name__ == "__main__":
    main()
