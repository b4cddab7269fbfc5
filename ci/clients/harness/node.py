"""A node of the real binary, in a process of its own."""

import os
import pathlib
import signal
import subprocess
import sys
import time

from .ports import free_port
from .wire import CONTEXTS, Closed, once

ROOT = pathlib.Path(__file__).resolve().parents[3]
READY_SECONDS_MAX = 120
# I/O buffers of a shard: 32 MiB, a quarter of the default, since a suite runs up to a dozen processes of several shards.
BUFFERS = 128
# Handed to nodes whose origin takes any key.
ORIGIN_KEYS = {"AWS_ACCESS_KEY_ID": "origin-key", "AWS_SECRET_ACCESS_KEY": "origin-secret", "AWS_REGION": "us-east-1"}


def binary():
    """Path of `weir`: WEIR_BIN, or the release build of this tree."""
    return os.environ.get("WEIR_BIN") or str(ROOT / "target" / "release" / "weir")


def search_path() -> str:
    """A PATH on which the commands of the manual find this `weir` first, and then the programs of this Python environment."""
    return os.pathsep.join([os.path.dirname(os.path.abspath(binary())), os.path.dirname(sys.executable), os.environ["PATH"]])


def weir(url: str, *words: object) -> str:
    """The output of a `weir` command that must succeed."""
    return subprocess.run([binary(), *map(str, words), "--endpoint", url], capture_output=True, text=True, check=True).stdout


def toml(value):
    """A value as TOML; strings as literal-safe basic strings, tables in one line."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{toml(k)} = {toml(v)}" for k, v in value.items()) + " }"
    if isinstance(value, (list, tuple)):
        return "[" + ", ".join(toml(v) for v in value) + "]"
    return '"' + str(value).replace("\\", "\\\\").replace('"', '\\"') + '"'


class Node:
    """`weir serve` with its state, configuration and log below `base`; `start` waits until it is ready.

    With an `authority` it speaks HTTPS. Further arguments are fields of the configuration.
    """

    def __init__(self, base, mountpaths=2, shards=None, keys=(), tokens=False, origins=(), mountpath_dirs=(),
                 environment=None, origin_fields=None, authority=None, client_auth="none", **more):
        self.base = pathlib.Path(base)
        self.port = free_port()
        self.process = self.killed = None
        self.scheme = "https" if authority else "http"
        CONTEXTS[self.port] = authority and authority.context()
        if authority:
            more["tls"] = authority.section(client_auth) | more.get("tls", {})
        self.environment = ORIGIN_KEYS if environment is None else environment
        self.origin_fields = origin_fields or {}
        self.state = self.base / "node"
        self.mountpaths = list(mountpath_dirs) or [self.base / f"mp{i + 1}" for i in range(mountpaths)]
        for d in (self.state, *self.mountpaths):
            d.mkdir(parents=True, exist_ok=True)
        self.log_path = self.base / "weir.log"
        self.config = self.base / "weir.toml"
        shards = int(os.environ.get("WEIR_SHARDS", "1")) if shards is None else shards
        self._write_config({"shards": shards, "buffers": BUFFERS, "pin": False, **more}, keys, tokens, origins)

    def _write_config(self, fields, keys, tokens, origins):
        fields = {"dir": self.state, "listen": f"127.0.0.1:{self.port}", "mountpaths": self.mountpaths, **fields}
        lines = [f"{k} = {toml(v)}" for k, v in fields.items()]
        if keys or tokens:
            lines += ["[auth]", f"tokens = {toml(tokens)}"]
            for id_, secret in keys:
                lines += ["[[auth.access_keys]]", f"id = {toml(id_)}", f"secret = {toml(secret)}"]
        for url in origins:
            lines += ["[[origins]]", 'provider = "s3"', f"endpoint = {toml(url)}", 'region = "us-east-1"']
            lines += [f"{k} = {toml(v)}" for k, v in self.origin_fields.items()]
        self.config.write_text("\n".join(lines) + "\n")

    @property
    def url(self):
        return f"{self.scheme}://127.0.0.1:{self.port}"

    @property
    def pid(self):
        return self.process.pid

    def command(self):
        return [binary(), "serve", "--config", str(self.config)]

    def start(self):
        """Starts and waits for readiness; returns the seconds from exec to the first 200."""
        with open(self.log_path, "ab") as log:
            begin = time.monotonic()
            self.process = subprocess.Popen(
                self.command(), stdout=log, stderr=log, stdin=subprocess.DEVNULL, env={**os.environ, **self.environment}
            )
        while True:
            if self.process.poll() is not None:
                raise RuntimeError(f"weir exited with {self.process.returncode}:\n{self.log()}")
            if self.answers():
                return time.monotonic() - begin
            if time.monotonic() - begin > READY_SECONDS_MAX:
                raise RuntimeError(f"weir is not ready after {READY_SECONDS_MAX} s:\n{self.log()}")
            time.sleep(0.005)

    def answers(self):
        """Whether the readiness route answers; a node with credentials may refuse it, and then is up as well."""
        try:
            return once(self.port, "GET", "/v1/health?prr=true", timeout=2).status in (200, 401, 403)
        except (OSError, Closed):
            return False

    def log(self, bytes_max=8000):
        """The end of the log. An earlier panic stands before it, because that is the cause of what follows."""
        whole = self.log_path.read_bytes() if self.log_path.exists() else b""
        panic = whole.find(b"panicked at", 0, max(len(whole) - bytes_max, 0))
        cause = whole[panic:panic + 500] + b"\n[...]\n" if panic >= 0 else b""
        return (cause + whole[-bytes_max:]).decode(errors="replace")

    def runs(self):
        """A killed process closes its sockets long before `poll` reports its end."""
        return self.process is not None and self.process is not self.killed and self.process.poll() is None

    def kill9(self):
        self.killed = self.process
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def stop(self, seconds=30):
        """SIGTERM; the exit status. A node that does not end is killed and reported."""
        if self.process is None or self.process.poll() is not None:
            return self.process and self.process.returncode
        self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill9()
            raise RuntimeError(f"weir did not stop within {seconds} s of SIGTERM:\n{self.log()}") from None

    def token(self, *arguments):
        """A bearer token from `weir token`."""
        command = [binary(), "token", "--dir", str(self.state), *arguments]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def rss(self, field="VmRSS"):
        """Resident bytes of the process. With "VmHWM", the most that it has had."""
        for line in pathlib.Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith(f"{field}:"):
                return int(line.split()[1]) << 10
        return 0

    def cpu_seconds(self):
        return cpu_seconds(self.pid)


def cpu_seconds(pid):
    """User and system time that a process has used."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def commit_of(program):
    """The commit from which a `weir` binary was built."""
    return subprocess.check_output([program, "--version"], text=True).partition("(")[2].partition(")")[0]
