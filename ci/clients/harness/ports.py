"""Loopback ports for nodes under test. Blocks of them are claimed as tools/chaos/src/ports.rs describes."""

import os
import socket

# The ports are below those that the kernel gives to outgoing connections: a node that restarts must find its own free.
BLOCK = 100
BLOCKS = list(range(11_000, 32_000, BLOCK))

claims = []
left = range(0)


def claim():
    """Claims a block until this process ends, and returns its ports."""
    start = os.getpid() % len(BLOCKS)
    for first in BLOCKS[start:] + BLOCKS[:start]:
        held = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            held.bind(f"\0weir-test-ports-{first}")
        except OSError:
            held.close()
            continue
        claims.append(held)
        return range(first, first + BLOCK)
    raise AssertionError("tests have claimed all ports")


def is_free(port):
    with socket.socket() as s:
        try:
            s.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_port(count=1):
    """The first of `count` consecutive free ports that no other test gets while this process runs."""
    global left
    while True:
        if len(left) < count:
            left = claim()
        ports, left = left[:count], left[count:]
        if all(map(is_free, ports)):
            return ports[0]
