"""Small files of the kinds that datasets have."""

import io
import struct
import subprocess
import tarfile
import wave
import zlib

from harness.programs import program

WIDTH, HEIGHT = 64, 48


def png(number):
    """A gradient whose colours follow from a number."""

    def chunk(kind, body):
        return struct.pack(">I", len(body)) + kind + body + struct.pack(">I", zlib.crc32(kind + body))

    red, green, blue = (number * step % 120 + 20 for step in (37, 59, 83))
    rows = (b"\0" + b"".join(bytes((red + x, green + y * 2, blue + x + y)) for x in range(WIDTH)) for y in range(HEIGHT))
    head = chunk(b"IHDR", struct.pack(">IIBBBBB", WIDTH, HEIGHT, 8, 2, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + head + chunk(b"IDAT", zlib.compress(b"".join(rows))) + chunk(b"IEND", b"")


def wav():
    """One second of silence."""
    out = io.BytesIO()
    with wave.open(out, "wb") as sound:
        sound.setparams((1, 1, 8000, 0, "NONE", ""))
        sound.writeframes(b"\x80" * 8000)
    return out.getvalue()


def webm():
    source = f"testsrc=duration=1:size={WIDTH}x{HEIGHT}:rate=5"
    command = [program("ffmpeg"), "-f", "lavfi", "-i", source, "-c:v", "libvpx", "-f", "webm", "-"]
    return subprocess.run(command, check=True, capture_output=True).stdout


def header(name, size, form=tarfile.USTAR_FORMAT):
    member = tarfile.TarInfo(name)
    member.size = size
    return member.tobuf(form)


def tar(members, form=tarfile.USTAR_FORMAT):
    """An archive of the contents by their names."""
    return b"".join(header(name, len(body), form) + body + bytes(-len(body) % 512) for name, body in members.items()) + bytes(1024)
