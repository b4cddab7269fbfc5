"""Clients that read large objects, alone or many at a time."""

import socket
import threading
import time

from . import data
from .data import MIB
from .wire import Closed, once


class Read:
    """One GET: when its first and last body byte came, how many there were, and where they were wrong."""

    def __init__(self, port, target, seed=None, size=None, at_first=None):
        begin = time.monotonic()
        self.first = self.last = None
        self.bytes, self.wrong = 0, None
        with socket.create_connection(("127.0.0.1", port), timeout=300) as s:
            s.sendall(f"GET {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
            head = b""
            while b"\r\n\r\n" not in head:
                more = s.recv(65536)
                assert more, head
                head += more
            head, body = head.split(b"\r\n\r\n", 1)
            self.status = int(head.split(b" ")[1])
            while body or (body := s.recv(MIB)):
                if self.first is None:
                    self.first = time.monotonic() - begin
                    if at_first is not None:
                        at_first()
                if seed is not None and self.wrong is None and body != data.content(seed, len(body), self.bytes):
                    self.wrong = self.bytes
                self.bytes += len(body)
                body = b""
        self.last = time.monotonic() - begin
        assert self.status == 200, head
        assert self.wrong is None, f"wrong bytes from {self.wrong}"
        assert size is None or self.bytes == size, f"{self.bytes} of {size} bytes"


def together(calls):
    results, errors = [None] * len(calls), []

    def run(i):
        try:
            results[i] = calls[i]()
        except BaseException as e:  # noqa: BLE001
            errors.append(repr(e))

    threads = [threading.Thread(target=run, args=(i,)) for i in range(len(calls))]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    assert not errors, errors[:3]
    return results


def lose(port, target):
    """A GET that may be cut off; its status, and its bytes if it came whole."""
    try:
        answer = once(port, "GET", target)
        return answer.status, answer.body
    except (OSError, Closed):
        return None, None


def wait_for(condition, seconds=120):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)
