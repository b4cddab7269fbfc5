"""Starts Weir or another read-through cache in front of an origin, in a control group of its own."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
from collections.abc import Callable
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
# Each range is an entry of its own, which costs less than slices. Open files are cached, and downloads are written in large pieces.
NGINX = """daemon off; master_process off; user root; pid {home}/pid; error_log {home}/errors;
worker_rlimit_nofile 20000; events {{ worker_connections 4096; }}
http {{
  access_log off; sendfile on; keepalive_requests 100000000; open_file_cache max=16000 inactive=1d; open_file_cache_valid 1d;
  proxy_cache_path {home}/disk levels=2 keys_zone=objects:64m inactive=1d use_temp_path=off;
  upstream origin {{ server {address}; keepalive 64; keepalive_requests 100000000; }}
  server {{
    listen 127.0.0.1:{port};
    location / {{
      proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Range $http_range;
      proxy_buffers 16 64k; proxy_temp_file_write_size 256k;
      proxy_cache objects; proxy_cache_key $uri$http_range; proxy_cache_valid 200 206 1d;
    }}
  }}
}}"""
TRAFFIC_SERVER: dict[str, int | str] = {
    # One event thread, no log, and no helper process or name server.
    "exec_thread.autoconfig": 0, "exec_thread.limit": 1, "exec_thread.affinity": 0, "accept_threads": 0, "log.logging_enabled": 0,
    "admin.user_id": "#-1", "crash_log_helper": "NULL", "dns.resolv_conf": "NULL", "dns.nameservers": "127.0.0.1",
    "net.connections_throttle": 4000,
    # It caches the answers to signed requests, which have no `Cache-Control`, and shares its connections to the origin.
    "http.cache.required_headers": 0, "http.cache.ignore_authentication": 1, "http.cache.heuristic_min_lifetime": 86400,
    "http.auth_server_session_private": 0, "http.wait_for_cache": 1,
    # It stores each download, and any object may enter its memory.
    "cache.agg_write_backlog": 512 << 20, "cache.ram_cache_cutoff": 16 << 20, "cache.ram_cache.algorithm": 1,
    "cache.ram_cache.use_seen_filter": 0,
}
TRAFFIC_SERVER_MEMORY_BYTES = 2 << 30
# AIStore's feature flag S3-Use-Path-Style.
AIS_PATH_STYLE = 1 << 14


class Group:
    """A memory control group of version 1 or 2."""

    def __init__(self, running: contextlib.ExitStack, name: str):
        top = pathlib.Path("/sys/fs/cgroup")
        self.is_old = (top / "memory").is_dir()
        self.path = (top / "memory" if self.is_old else top) / f"weir-caches-{os.getpid()}-{name}"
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

    def limit(self, pages_bytes: int) -> None:
        """Leaves this many bytes beside the processes' own memory."""
        [own] = re.findall(r"^(?:rss|anon) (\d+)", (self.path / "memory.stat").read_text(), re.M)
        limit = self.path / ("memory.limit_in_bytes" if self.is_old else "memory.max")
        limit.write_text(str(int(own) + pages_bytes))


@dataclass
class Cache:
    home: pathlib.Path
    group: Group
    port: int
    pid: int = 0
    # The flags of `weir load` for this cache, with `{}` for the bucket.
    flags: tuple[str, ...] = (*SIGNED, "--bucket", "{}")
    # Restarts a cache that uses no page cache, with this many bytes of memory for objects.
    restart: Callable[[int], None] | None = None

    def limit(self, pages_bytes: int) -> None:
        """Leaves this many bytes of memory for objects."""
        (self.restart or self.group.limit)(pages_bytes)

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
    """It marks these buckets immutable, because the other caches revalidate nothing either."""
    (config := cache.home / "weir.toml").write_text(WEIR.format(home=cache.home, port=cache.port, key=KEY, secret=SECRET, origin=origin))
    cache.pid = cache.group.run(running, cache.home / "log", binary(), "serve", "--config", config)
    wait_for(lambda: status(cache.port, "GET", "/v1/health?prr=true") in (200, 401, 403), seconds=30)
    keys = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_ENDPOINT_URL": f"http://127.0.0.1:{cache.port}"}
    keys["WEIR_ENDPOINT"] = keys["AWS_ENDPOINT_URL"]
    for bucket in buckets:
        subprocess.run([binary(), "cache", "set", f"s3://{bucket}", "--immutable"], env=keys, check=True, stdout=subprocess.DEVNULL)


def nginx(cache: Cache, running: contextlib.ExitStack, origin: str, _: list[str]) -> None:
    (config := cache.home / "nginx.conf").write_text(NGINX.format(home=cache.home, port=cache.port, address=origin.removeprefix("http://")))
    cache.pid = cache.group.run(running, cache.home / "log", program("nginx"), "-c", config)
    wait_for((cache.home / "pid").exists)


def traffic_server(cache: Cache, running: contextlib.ExitStack, origin: str, _: list[str]) -> None:
    """A plugin caches each range as an entry of its own."""
    home, process = cache.home, running.enter_context(contextlib.ExitStack())
    (home / "storage.config").write_text(f"{home}/disk 6G\n")
    (home / "remap.config").write_text(f"map / {origin}/ @plugin=cache_range_requests.so\n")
    (home / "plugin.config").touch()
    (home / "ip_allow.yaml").write_text(json.dumps({"ip_allow": [{"apply": "in", "ip_addrs": "127.0.0.1", "action": "allow"}]}))
    own = dict.fromkeys(["sysconfdir", "datadir", "localstatedir", "runtimedir", "logdir", "cachedir"], str(home))
    (root := home / "runroot.yaml").write_text(json.dumps({"prefix": "/usr", "libexecdir": "/usr/lib/trafficserver/modules"} | own))

    def restart(memory_bytes: int) -> None:
        process.close()
        settings = TRAFFIC_SERVER | {"http.server_ports": f"{cache.port}:ip-in=127.0.0.1", "cache.ram_cache.size": memory_bytes}
        lines = (f"CONFIG proxy.config.{key} {'INT' if isinstance(value, int) else 'STRING'} {value}\n" for key, value in settings.items())
        (home / "records.config").write_text("".join(lines))
        cache.pid = cache.group.run(process, home / "log", program("traffic_server"), f"--run-root={root}")
        wait_for(lambda: status(cache.port, "GET", "/"), seconds=60)

    cache.restart = restart
    restart(TRAFFIC_SERVER_MEMORY_BYTES)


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
    "Weir": weir, "Weir by default": lambda cache, running, origin, _: weir(cache, running, origin, []),
    "nginx": nginx, "Traffic Server": traffic_server, "AIStore": aistore, "rclone": rclone}


def start(name: str, running: contextlib.ExitStack, home: pathlib.Path, origin: str, buckets: list[str]) -> Cache:
    (home / "disk").mkdir(parents=True)
    running.callback(shutil.rmtree, home)
    cache = Cache(home, Group(running, home.name), free_port())
    STARTS[name](cache, running, origin, buckets)
    return cache
