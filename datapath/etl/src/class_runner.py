"""Runs a transformer class of AIStore's SDK without its web server, or the functions of a Python file.

Standard input is a socket on which nodes connect, once for each object. This process loads the class, then
starts workers. Each worker has its own instance of the class and transforms one object at a time. The protocol
is in frames.rs.
"""

import base64
import contextlib
import gc
import io
import json
import os
import runpy
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import traceback

CODE = "/weir/code"
PIECE = 256 << 10
ERROR = 4 << 10
# Bytes to receive with the order. A small object then takes one system call.
BEGUN = 36 << 10
# Heads and pieces in one write. The kernel takes 1024.
PARTS = 512
HEAD = struct.Struct("<cI")
END = HEAD.pack(b"E", 0)


class Gone(Exception):
    """The node has closed the connection."""


class Node:
    """The connection for one object. It uses the descriptor itself, because Python's sockets cost more than an echo."""

    def __init__(self, fd):
        self.fd, self.received = fd, b""

    def some(self, most):
        if not self.received:
            try:
                self.received = memoryview(os.read(self.fd, max(most + HEAD.size, BEGUN)))
            except OSError:
                raise Gone from None
            if not self.received:
                raise Gone
        piece, self.received = self.received[:most], self.received[most:]
        return piece

    def exactly(self, size):
        content = bytes(self.some(size))
        while len(content) < size:
            content += self.some(size - len(content))
        return content

    def order(self):
        return json.loads(self.exactly(HEAD.unpack(self.exactly(HEAD.size))[1]).decode())

    def pieces(self):
        """The object, as it arrives."""
        while True:
            kind, left = HEAD.unpack(self.exactly(HEAD.size))
            if kind == b"E":
                return
            while left:
                piece = self.some(left)
                left -= len(piece)
                yield piece

    def write(self, parts):
        try:
            sent = os.writev(self.fd, parts)
            # A signal can interrupt the write.
            rest = b"".join(parts)[sent:] if sent < sum(map(len, parts)) else b""
            while rest:
                rest = rest[os.write(self.fd, rest) :]
        except OSError:
            raise Gone from None

    def send(self, result, out):
        """Sends the frames `out`, then the pieces of a result. One that is small leaves in one call."""
        waiting = 0
        for piece in result:
            # The transformer may reuse a buffer for its next piece.
            view = memoryview(piece if isinstance(piece, bytes) else bytes(memoryview(piece)))
            for at in range(0, len(view), PIECE):
                part = view[at : at + PIECE]
                out += HEAD.pack(b"D", len(part)), part
                waiting += len(part)
                if waiting >= PIECE or len(out) >= PARTS:
                    self.write(out)
                    out, waiting = [], 0
        self.write([*out, END])


class Body(io.RawIOBase):
    """An object as a file, for classes that stream."""

    def __init__(self, pieces):
        self.pieces, self.left = pieces, b""

    def readable(self):
        return True

    def readinto(self, into):
        piece = self.left or next(self.pieces, b"")
        count = min(len(into), len(piece))
        into[:count], self.left = piece[:count], piece[count:]
        return count


def frame(kind, content):
    return HEAD.pack(kind, len(content)) + content


def transform(server, node, order):
    path, args = order["path"], order["args"]
    if getattr(server, "use_streaming", False):
        return node.send(server.transform_stream(io.BufferedReader(Body(node.pieces()), PIECE), path, args), [])
    if order["first"] and getattr(server, "direct_fqn", False):
        # The class wants a path, whose last part is that of the object's name.
        with tempfile.TemporaryDirectory() as directory:
            file = os.path.join(directory, os.path.basename(path) or "object")
            with open(file, "wb") as out:
                out.writelines(node.pieces())
            result = server.transform(file, path, args)
    else:
        result = server.transform(b"".join(node.pieces()), path, args)
    if not isinstance(result, (bytes, bytearray, memoryview)):
        raise TypeError(f"transform() returned {type(result).__name__}: expected bytes")
    return node.send([result], [frame(b"S", struct.pack("<Q", memoryview(result).nbytes))])


def serve(server, node):
    order = node.order()
    try:
        transform(server, node, order)
    except Gone:
        raise
    except Exception as error:  # whatever the user's code raises is the object's error
        traceback.print_exc()
        text = f"{type(error).__name__}: {error}".encode("utf-8", "replace")
        node.write([frame(b"F", text[:ERROR])])


def work(listener, make, ready):
    server = make()
    with contextlib.suppress(BrokenPipeError):  # nobody waits for the worker that replaces another
        os.write(ready, b"r")
    os.close(ready)
    worker = [frame(b"W", struct.pack("<I", os.getpid()))]
    while True:
        node = Node(listener._accept()[0])
        try:
            node.write(worker)
            serve(server, node)
        except Gone:
            pass
        finally:
            os.close(node.fd)


def start(listener, make):
    """Starts a worker. Returns its ID, and a pipe that tells when it is ready."""
    told, tell = os.pipe()
    child = os.fork()
    if child:
        os.close(tell)
        return child, told
    status = 3
    try:
        os.close(told)
        # The programs that the worker starts end with it.
        os.setpgid(0, 0)
        work(listener, make, tell)
    except BaseException as error:
        traceback.print_exc()
        print(f"Failed to instantiate ETL class: {error}", flush=True)
    finally:
        sys.stdout.flush()
        os._exit(status)


def fail(text):
    print(f"ERROR: {text}", flush=True)
    sys.exit(1)


def install(packages):
    """Installs packages that are missing, from the wheels that the operator provides."""
    if not packages:
        return
    from importlib import metadata

    from packaging.requirements import Requirement

    missing = []
    for package in filter(None, map(str.strip, packages.split(","))):
        wanted = Requirement(package)
        try:
            if not wanted.specifier.contains(metadata.version(wanted.name), prereleases=True):
                missing.append(package)
        except metadata.PackageNotFoundError:
            missing.append(package)
    if not missing:
        return
    wheels = os.environ.get("WEIR_WHEELS")
    if not wheels:
        fail(f"packages {missing} are not installed, and the node's configuration has no etl.wheels")
    command = [sys.executable, "-m", "pip", "install", "--no-index", "--find-links", wheels]
    if subprocess.call(command + ["--target", "/tmp/packages", *missing]) != 0:
        fail(f"packages {missing} cannot be installed from {wheels}")
    sys.path.insert(0, "/tmp/packages")


class Functions:
    """The functions of a file, in the place of a class: transform(data, path, args), or transform_stream() with a reader."""

    def __init__(self):
        made = runpy.run_path(CODE)
        self.transform, self.transform_stream = made.get("transform"), made.get("transform_stream")
        self.use_streaming = self.transform is None
        if self.use_streaming and self.transform_stream is None:
            raise TypeError("expected a function transform(data, path, args)")


def load():
    if os.path.exists(CODE):
        return Functions
    with open("/weir/class", "rb") as file:
        payload = file.read()
    if not payload:
        fail("ETL_CLASS_PAYLOAD is not set")
    install(os.environ.get("PACKAGES", ""))
    try:
        import cloudpickle
        from aistore.sdk.etl.webserver.base_etl_server import ETLServer

        made = cloudpickle.loads(base64.b64decode(payload, validate=True))
        if not issubclass(made, ETLServer):
            raise TypeError(f"{made!r} is not a subclass of ETLServer")
    except Exception as error:
        traceback.print_exc()
        fail(f"Failed to deserialize ETL class: {error}")
    return made


def main():
    listener = socket.socket(fileno=os.dup(0))
    report = os.dup(1)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    # All that user code prints goes to the log.
    os.dup2(2, 1)
    make = load()
    # The collector would visit the libraries' objects again and again, and each worker would get a copy of their pages.
    gc.freeze()
    workers = [start(listener, make) for _ in range(int(os.environ["WEIR_WORKERS"]))]
    for _, told in workers:
        if os.read(told, 1) != b"r":
            fail("the class cannot be instantiated")
        os.close(told)
    os.write(report, b"ready\n")
    while True:
        began = time.monotonic()
        child, status = os.wait()
        if child not in [known for known, _ in workers]:
            continue
        with contextlib.suppress(OSError):
            os.killpg(child, signal.SIGKILL)
        print(f"worker {child} ended with status {status}: another one starts", flush=True)
        workers = [worker for worker in workers if worker[0] != child]
        if time.monotonic() - began < 1:
            time.sleep(0.1)
        child, told = start(listener, make)
        os.close(told)
        workers.append((child, told))


if __name__ == "__main__":
    main()
