"""Starts Weir or another read-through cache in front of an origin, in a control group of its own."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from harness.node import ORIGIN_KEYS, ROOT, binary, free_port
from harness.programs import aws_environment, program
from harness.readers import wait_for
from harness.wire import Closed, once

SERVER_CPU, CLIENT_CPU = (str(pick(os.sched_getaffinity(0))) for pick in (min, max))
KEY, SECRET = "perfuser", "perfsecretperfsecret"
SIGNED = ["--api", "s3", "--access-key", KEY, "--secret-key", SECRET]
WEIR = """dir = "{home}/state"
listen = "127.0.0.1:{port}"
mountpaths = ["{home}/disk"]
auth.access_keys = [{{ id = "{key}", secret = "{secret}" }}]
origins = [{{ provider = "s3", endpoint = "{origin}" }}]
"""
# Slices are nginx's way to cache a range without the rest of its object.
NGINX = """daemon off; master_process off; user root; pid {home}/pid; error_log {home}/errors; events {{ worker_connections 4096; }}
http {{
  access_log off; sendfile on; keepalive_requests 100000000;
  proxy_cache_path {home}/disk levels=1:2 keys_zone=objects:64m inactive=1d use_temp_path=off;
  upstream origin {{ server {address}; keepalive 64; }}
  server {{
    listen 127.0.0.1:{port};
    location / {{
      proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_buffers 16 64k;
      slice 1m; proxy_set_header Range $slice_range;
      proxy_cache objects; proxy_cache_key $uri$slice_range; proxy_cache_valid 200 206 1d;
    }}
  }}
}}"""
# AIStore's feature flag S3-Use-Path-Style.
AIS_PATH_STYLE = 1 << 14


class Group:
    """A memory control group of version 1 or 2."""

    def __init__(self, running: contextlib.ExitStack):
        top = pathlib.Path("/sys/fs/cgroup")
        self.is_old = (top / "memory").is_dir()
        self.path = (top / "memory" if self.is_old else top) / f"weir-caches-{os.getpid()}"
        self.path.mkdir()
        running.callback(self.path.rmdir)
        running.callback(wait_for, lambda: not (self.path / "cgroup.procs").read_text())

    def run(self, running: contextlib.ExitStack, log: pathlib.Path, *command: object, **variables: str) -> int:
        enter = ["sh", "-c", 'echo 0 >"$0" && exec "$@"', self.path / "cgroup.procs", "taskset", "-c", SERVER_CPU]
        # AIStore cannot start its client with a bundle of authorities.
        inherited = {name: value for name, value in aws_environment().items() if name != "AWS_CA_BUNDLE"}
        with log.open("w") as out:
            process = subprocess.Popen(list(map(str, [*enter, *command])), stdout=out, stderr=out, process_group=0,
                                       env=inherited | ORIGIN_KEYS | variables)
        running.callback(process.wait)
        running.callback(os.killpg, process.pid, signal.SIGKILL)
        return process.pid

    @contextlib.contextmanager
    def limited(self, pages_bytes: int) -> Iterator[None]:
        """Leaves this many bytes beside the processes' own memory."""
        [own] = re.findall(r"^(?:rss|anon) (\d+)", (self.path / "memory.stat").read_text(), re.M)
        limit = self.path / ("memory.limit_in_bytes" if self.is_old else "memory.max")
        limit.write_text(str(int(own) + pages_bytes))
        yield
        limit.write_text("-1" if self.is_old else "max")


@dataclass
class Cache:
    home: pathlib.Path
    group: Group
    port: int
    pid: int = 0
    # The flags of `weir load` for this cache, with `{}` for the bucket.
    flags: tuple[str, ...] = (*SIGNED, "--bucket", "{}")

    def load(self, bucket: str, *words: object) -> None:
        flags = [flag.format(bucket) for flag in self.flags]
        command = [binary(), "load", *map(str, words), *flags, "--endpoint", f"http://127.0.0.1:{self.port}", "--cpu", CLIENT_CPU]
        report = json.loads(subprocess.run([*command, "--quiet", "--json", "-"], check=True, stdout=subprocess.PIPE).stdout)
        assert report["errors"] == 0, report["errors_by_kind"]


def status(port: int, method: str, target: str) -> int:
    try:
        return once(port, method, target).status
    except (OSError, Closed):
        return 0


def weir(cache: Cache, running: contextlib.ExitStack, origin: str, buckets: list[str]) -> None:
    """The other caches revalidate nothing either."""
    (config := cache.home / "weir.toml").write_text(WEIR.format(home=cache.home, port=cache.port, key=KEY, secret=SECRET, origin=origin))
    cache.pid = cache.group.run(running, cache.home / "log", binary(), "serve", "--config", config)
    wait_for(lambda: status(cache.port, "GET", "/v1/health?prr=true") in (200, 401, 403), seconds=30)
    keys = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "WEIR_ENDPOINT": f"http://127.0.0.1:{cache.port}"}
    for bucket in buckets:
        subprocess.run([binary(), "cache", "set", f"s3://{bucket}", "--immutable"], env=keys, check=True, capture_output=True)


def nginx(cache: Cache, running: contextlib.ExitStack, origin: str, _: list[str]) -> None:
    (config := cache.home / "nginx.conf").write_text(NGINX.format(home=cache.home, port=cache.port, address=origin.removeprefix("http://")))
    cache.pid = cache.group.run(running, cache.home / "log", program("nginx"), "-c", config)
    wait_for((cache.home / "pid").exists)


def aistore(cache: Cache, running: contextlib.ExitStack, origin: str, buckets: list[str]) -> None:
    """The client asks the target directly, by AIStore's own API. Only the target's CPU time counts."""
    cache.port, gateway = 11081, 11080
    shell = cache.group.run(running, cache.home / "log", ROOT / "perf/peers/ais.sh", RIG_DISK=str(cache.home / "disk"),
                            RIG_RUN=str(cache.home), RIG_URL=f"http://127.0.0.1:{cache.port}", S3_ENDPOINT=origin)
    wait_for(lambda: status(gateway, "PUT", f"/v1/cluster/set-config?features={AIS_PATH_STYLE}") == 200, seconds=90)
    for bucket in buckets:
        wait_for(lambda bucket=bucket: status(gateway, "HEAD", f"/v1/buckets/{bucket}?provider=aws") == 200, seconds=10)
    cache.pid = int(subprocess.check_output(["pgrep", "-P", str(shell), "-f", "role=target"]))
    cache.flags = ("--direct", "perfgateway", "--bucket", "aws://{}")


def rclone(cache: Cache, running: contextlib.ExitStack, origin: str, _: list[str]) -> None:
    remote = f":s3,provider=Other,env_auth,endpoint='{origin}':"
    flags = ["--addr", f"127.0.0.1:{cache.port}", "--auth-key", f"{KEY},{SECRET}", "--config", "/dev/null"]
    caching = ["--vfs-cache-mode", "full", "--cache-dir", cache.home / "disk", "--use-server-modtime", "--vfs-fast-fingerprint"]
    cache.pid = cache.group.run(running, cache.home / "log", program("rclone"), "serve", "s3", remote, *flags, *caching)
    wait_for(lambda: status(cache.port, "GET", "/"))


STARTS: dict[str, Callable[[Cache, contextlib.ExitStack, str, list[str]], None]] = {
    "Weir": weir, "nginx": nginx, "AIStore": aistore, "rclone": rclone}


def start(name: str, running: contextlib.ExitStack, home: pathlib.Path, origin: str, buckets: list[str]) -> Cache:
    (home / "disk").mkdir(parents=True)
    running.callback(shutil.rmtree, home / "disk")
    cache = Cache(home, Group(running), free_port())
    STARTS[name](cache, running, origin, buckets)
    return cache
