"""The bytes of direct batches, as docs/internals/direct-batches.md specifies them."""

import io
import struct
from typing import NamedTuple

PATH, MEMBERS = "/v1/ml/direct", "/v1/ml/direct/members"


class Frame(NamedTuple):
    status: int
    body: bytes
    version: int
    size: int


def item(bucket, key, member=None, span=None, version=None, crc=None, provider="ais", namespace=""):
    """`span` is a start and a length."""
    flags = 1 + sum(2 << at for at, field in enumerate((member, span, version, crc)) if field is not None)
    texts = [text.encode() for text in (f"{provider}/@#{namespace}/{bucket}/", key, member) if text is not None]
    numbers = [*((number, 8) for number in span or ()), (version, 8), (crc, 4)]
    return b"".join([bytes([flags]), *(struct.pack("<H", len(text)) + text for text in texts),
                     *(number.to_bytes(size, "little") for number, size in numbers if number is not None)])


def frames(body):
    """The frames of a response, without its heartbeats."""
    stream, found = io.BytesIO(body), []
    while header := stream.read(32):
        number, status, length, version, size = struct.unpack("<IIQQQ", header)
        frame = Frame(status, stream.read(length), version, size)
        assert (number, length) == (len(found), len(frame.body))
        found += [frame] * (status != 102)
    return found


def page(body):
    """The start of the next page, and each member's name with the arguments of `item` that read it (None if unreadable)."""
    stream, members = io.BytesIO(body), []

    def number(size):
        return int.from_bytes(stream.read(size), "little")
    following = number(8)
    while (flags := number(1)) not in (0, 64):
        name = stream.read(number(2)).decode()
        offset, size, crc = number(8) if flags & 4 else None, number(8), number(4) if flags & 16 else None
        members.append((name, {"span": (offset, size), "crc": crc} if flags & 4 else {"member": name} if flags & 2 else None))
    return following, members
