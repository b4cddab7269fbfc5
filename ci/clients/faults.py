"""Hosts of `weir init`, and real faults for them. It needs root.

    with site(tmp_path) as at:
        leader, healthy, faulty = at.start_weir()
        with faulty.blocked(DATA):
            healthy.s3().get_object(Bucket="protected", Key="a")

Each fault is a context manager, and ends with its block. Each host has a network namespace, and ext4 images for `dir` and its disks.
`site` moves the calling thread into new network and mount namespaces, which the threads and processes that it starts inherit.
So no packet filter or mount touches the machine, and the kernel removes them all even if the test is killed.
"""

import contextlib
import ctypes
import errno
import http.client
import json
import os
import pathlib
import re
import signal
import ssl
import subprocess
import tempfile
import threading
from unittest import mock

import boto3
import pytest
from botocore.config import Config
from harness.losses import until
from harness.node import ORIGIN_KEYS, binary, toml
from harness.origin import Origin
from harness.programs import program
from harness.wire import Answer, Closed

PUBLIC, CONTROL, DATA = 8080, 8081, 8082
# The address of the clients and the origin. Hosts have those from 10.74.0.11 on.
OUTSIDE = "10.74.0.2"
CLONE_FS, CLONE_NEWNS, CLONE_NEWNET = 0x200, 0x2_0000, 0x4000_0000
# The kernel kills such a program when the thread that started it ends.
MORTAL = ["setpriv", "--pdeathsig", "KILL"]
STATE_BYTES, DISK_BYTES = 128 << 20, 2 << 30


def run(*words, **options):
    done = subprocess.run(list(map(str, words)), stdin=subprocess.DEVNULL, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{' '.join(done.args)}:\n{done.stderr[-1000:]}"
    return done.stdout.strip()


def libc(name, *arguments):
    """Python has `unshare` and `setns` only from 3.12 on."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def own_namespaces(base):
    directory = os.getcwd()
    with open("/proc/thread-self/ns/net") as network, open("/proc/thread-self/ns/mnt") as mounts:
        libc("unshare", CLONE_NEWNET | CLONE_NEWNS)
        try:
            run("mount", "--make-rprivate", "/")
            # A copy of another test's mount would keep its device busy until this test ends.
            for line in pathlib.Path("/proc/thread-self/mounts").read_text().splitlines():
                source, path, kind, *_ = line.split()
                is_of_test = path.startswith(tempfile.gettempdir() + "/") and (source.startswith("/dev/loop") or kind.startswith("fuse"))
                if is_of_test and not base.is_relative_to(path):
                    with contextlib.suppress(OSError):
                        libc("umount2", path.encode(), 2)  # MNT_DETACH
            yield
        finally:
            libc("unshare", CLONE_FS)
            libc("setns", mounts.fileno(), CLONE_NEWNS)
            libc("setns", network.fileno(), CLONE_NEWNET)
            os.chdir(directory)


@contextlib.contextmanager
def background(work, count=1):
    """Runs `work` in `count` threads, with an event that is set at the end of the block. Its exception fails the block."""
    ended, errors = threading.Event(), []

    def guarded():
        try:
            work(ended)
        except Exception as error:
            errors.append(error)

    threads = [threading.Thread(target=guarded, daemon=True) for _ in range(count)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        ended.set()
        for thread in threads:
            thread.join()
    if errors:
        raise errors[0]


class Volume:
    """An ext4 image in memory. `hanging`, `slow_reads` and `slow_syncs` need one that faultdisk serves."""

    def __init__(self, undo, path, size, is_served):
        self.path, self.control = path, None
        path.mkdir(parents=True)
        image = path.with_suffix(".image")
        run("mkfs.ext4", "-q", "-b", 4096, "-I", 1024, "-m", 0, "-E", "lazy_itable_init=1,lazy_journal_init=1", image, f"{size >> 10}k")
        if is_served:
            image = self._serve(undo, image, size)
        run("mount", "-o", "loop,noatime,noinit_itable", image, path)
        undo.callback(run, "umount", "--lazy", path)

    def _serve(self, undo, image, size):
        beside = pathlib.Path(binary()).with_name("faultdisk")
        self.faultdisk = beside if beside.exists() else program("faultdisk")
        # The name of the socket is relative, because its path may have only 107 bytes.
        served, self.control = image.with_suffix(".served"), image.with_suffix(".ctl")
        served.mkdir()
        command = [*MORTAL, self.faultdisk, "serve", served, image, str(size), image.with_suffix(".log"), "--ctl", self.control.name]
        server = undo.enter_context(subprocess.Popen(command, cwd=image.parent))
        undo.callback(server.kill)
        until("faultdisk serves", lambda: (served / "disk").exists() and self.control.exists())
        return served / "disk"

    @contextlib.contextmanager
    def _fault(self, line):
        assert self.control, f"expected {self.path.name} among the `served` volumes of its host"
        assert run(self.faultdisk, "ctl", self.control.name, line, cwd=self.control.parent) == "ok"
        try:
            yield
        finally:
            run(self.faultdisk, "ctl", self.control.name, "clear", cwd=self.control.parent)

    def _drop_page_cache(self):
        run("sync", "--file-system", self.path)
        for directory, _, names in os.walk(self.path):
            for name in names:
                with contextlib.suppress(OSError), open(os.path.join(directory, name), "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def hanging(self):
        """The device completes nothing. The files leave the page cache first, so that reads hang too."""
        self._drop_page_cache()
        return self._fault("tick")

    def slow_reads(self, seconds):
        """Each read of the device takes this long."""
        self._drop_page_cache()
        return self._fault(f"delay {round(seconds * 1000)} read")

    def slow_syncs(self, seconds):
        """Each flush of the device takes this long. A sync needs one, or two if ext4 commits its journal."""
        return self._fault(f"delay {round(seconds * 1000)} flush")

    @contextlib.contextmanager
    def frozen(self):
        """Writes hang, and reads go on."""
        assert self.path.is_mount()
        # The shell thaws when its input ends, so a killed test leaves no process in uninterruptible sleep.
        command = ["sh", "-c", 'trap "" PIPE; fsfreeze --freeze "$0" || exit; echo; read end; fsfreeze --unfreeze "$0"', self.path]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as shell:
            assert shell.stdout.readline(), f"cannot freeze {self.path}"
            yield

    @contextlib.contextmanager
    def full(self):
        """Another program takes all space, and every second the space that has become free."""
        assert self.path.is_mount()

        def fill():
            for step in 64 << 20, 1 << 20, 4096:
                try:
                    while True:
                        os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, step)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

        def refill(ended):
            while not ended.wait(1):
                fill()

        with tempfile.TemporaryFile(dir=self.path) as filler:
            fill()
            with background(refill):
                yield


class Host:
    """A network namespace, the volumes `state`, `disk`, `disk2` and so on, and one service. A subclass sets its `command`."""

    def __init__(self, at, disks=1, served=()):
        number = len(at.hosts)
        self.site, self.address, self.base = at, f"10.74.0.{11 + number}", at.memory / str(number)
        self.url, self.log_path = f"https://{self.address}:{PUBLIC}", at.base / f"host{number}.log"
        self.command, self.environment, self.process, self.restarts = [], {}, None, 0
        self.state = Volume(at.undo, self.base / "state", STATE_BYTES, "state" in served)
        names = ["disk", *(f"disk{i + 1}" for i in range(1, disks))]
        self.disks = [Volume(at.undo, self.base / name, DISK_BYTES, name in served) for name in names]
        self.disk = self.disks[0]
        self._connect(f"host{number}")
        self._service, self._filters = at.undo.enter_context(contextlib.ExitStack()), 0
        at.hosts.append(self)

    def _connect(self, link):
        namespace = self.base / "network"
        namespace.touch()
        run("unshare", f"--net={namespace}", "true")
        self.enter = ["nsenter", f"--net={namespace}"]
        run("ip", "link", "add", link, "up", "master", "switch", "type", "veth", "peer", "name", "eth0", "netns", namespace)
        run(*self.enter, "sh", "-ec", f"ip address add {self.address}/24 dev eth0; ip link set eth0 up; ip link set lo up")

    def start(self):
        """Starts the service without waiting for it. Like Weir's systemd unit, it restarts a second after a failure."""
        started = threading.Event()

        def supervise(ended):
            while True:
                with open(self.log_path, "ab") as log:
                    self.process = subprocess.Popen([*self.enter, *MORTAL, *self.command], stdin=subprocess.DEVNULL,
                                                    stdout=log, stderr=log, env={"PATH": os.environ["PATH"], **self.environment})
                started.set()
                while self.process.poll() is None and not ended.wait(0.2):
                    pass
                self.process.kill()
                if self.process.wait() == 0 or ended.wait(1):
                    return
                self.restarts += 1

        self._service.enter_context(background(supervise))
        assert started.wait(60), f"cannot start {self.command}"
        return self

    def kill(self):
        self._service.close()

    def log(self):
        return self.log_path.read_text(errors="replace")

    def ask(self, method, target, body=None, timeout=60):
        """One request of the administrator, on a connection of its own. A dictionary is sent as JSON."""
        headers = {"Authorization": f"Bearer {self.site.token}"} if self.site.token else {}
        with contextlib.closing(http.client.HTTPSConnection(self.address, PUBLIC, timeout=timeout, context=self.site.tls)) as connection:
            try:
                connection.request(method, target, json.dumps(body) if isinstance(body, dict) else body, headers)
                answer = connection.getresponse()
                return Answer(answer.status, [(name.lower(), value) for name, value in answer.getheaders()], answer.read())
            except http.client.HTTPException as error:
                raise Closed(repr(error)) from error

    def s3(self, retries=True):
        """boto3 with its default timeouts, and with the default retries of release 1.45 (three attempts within a second) or none."""
        config = Config(max_pool_connections=64, retries={"mode": "standard"} if retries else {"total_max_attempts": 1})
        return boto3.client("s3", endpoint_url=self.url, verify=self.site.ca, region_name="us-east-1", config=config,
                            aws_access_key_id=self.site.key[0], aws_secret_access_key=self.site.key[1])

    @contextlib.contextmanager
    def killed(self):
        self.kill()
        yield
        self.start()

    @contextlib.contextmanager
    def frozen(self):
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def stuttering(self, stopped=4, running=1):
        """The process stops and runs in turn, for these numbers of seconds."""
        def stutter(ended):
            while not ended.is_set():
                with self.frozen():
                    ended.wait(stopped)
                ended.wait(running)

        return background(stutter)

    @contextlib.contextmanager
    def dropping(self, match, verdict="drop"):
        """Drops the incoming packets that an nftables expression matches."""
        self._filters += 1
        table = f"ip fault{self._filters}"
        chain = f"add table {table}; add chain {table} in {{ type filter hook input priority 0; }}"
        run(*self.enter, "nft", f"{chain}; add rule {table} in iifname eth0 {match} {verdict}")
        try:
            yield
        finally:
            run(*self.enter, "nft", f"delete table {table}")

    def blocked(self, *ports, source=None):
        """Nobody reaches these ports, or only the host `source` does not. This host's own connections to others work."""
        only = f"ip saddr {source.address} " if source else ""
        return self.dropping(f"{only}tcp dport {{ {', '.join(map(str, ports))} }}")

    def mute(self):
        """This host's connections to other hosts get no answer. Theirs to it work."""
        return self.dropping(f"tcp sport {PUBLIC}-{DATA}")


class WeirHost(Host):
    """A host of `weir init`, with HTTPS and keys. Further arguments are top-level keys of its configuration."""

    def __init__(self, at, disks=1, served=(), **settings):
        super().__init__(at, disks, served)
        etc, state, is_first = self.base / "etc", self.state.path / "weir", self is at.hosts[0]
        words = ["--host", self.address, "--config-dir", etc, "--dir", state, "--owner", "root"]
        for disk in self.disks:
            (disk.path / "weir").mkdir()
            words += ["--disk", disk.path / "weir"]
        first = ["--admin", "--bucket", "s3://remote", "--origin", f"http://{OUTSIDE}:{at.origin.port}"]
        words += first if is_first else ["--join", at.hosts[0].base / "etc"]
        run(*self.enter, binary(), "init", *words, env=os.environ | ORIGIN_KEYS)
        self.config = etc / "weir.toml"
        settings = {"shards": int(os.environ.get("WEIR_SHARDS", "1")), "buffers": 64, "pin": False, **settings}
        replaced = [*settings, *(["mountpaths"] if settings.get("role") == "gateway" else [])]
        kept = re.sub(rf"(?m)^({'|'.join(replaced)}) = .*\n", "", self.config.read_text())
        self.config.write_text("".join(f"{key} = {toml(value)}\n" for key, value in settings.items()) + kept)
        self.command = [binary(), "serve", "--config", self.config]
        self.environment = {name: os.environ[name] for name in ["WEIR_IO_BACKEND", "AWS_EC2_METADATA_DISABLED"] if name in os.environ}
        if is_first:
            client = dict(re.findall(r"(AWS_\w+)='?([^'\s]+)", (etc / "client.env").read_text()))
            at.trust(etc / "ca.crt", client, run(binary(), "token", "--dir", state))

    def ready(self):
        until(f"{self.address} is in service", lambda: self.ask("GET", "/v1/health?in_service=true").status == 200)
        return self

    def weir(self, *words):
        """The output of a command of the administrator that must succeed."""
        return run(binary(), *words, env={"WEIR_ENDPOINT": self.url, "AIS_CLIENT_CA": self.site.ca, "WEIR_TOKEN": self.site.token})

    def top(self):
        return json.loads(self.weir("top", "--json"))

    def metric(self, name):
        """The sum of a metric over its labels."""
        values = re.findall(rf"(?m)^{name}(?:{{.*}})? (\S+)$", self.ask("GET", "/metrics").body.decode())
        assert values, f"{self.address} has no metric {name}"
        return sum(map(float, values))

    def lead(self):
        if self.metric("weir_raft_leads") != 1:
            own = next(node for node in self.top()["nodes"] if node["role"] == "gateway" and self.address in node["address"])
            self.weir("cluster", "set-primary", own["id"])

    def owned_key(self, bucket, prefix="key-"):
        """A key that this host's target owns. The object need not exist."""
        other, provider = next(host for host in self.site.hosts if host is not self), "aws" if bucket == "remote" else "ais"
        keys = (f"{prefix}{number}" for number in range(200))
        return next(key for key in keys
                    if self.address in other.ask("GET", f"/v1/objects/{bucket}/{key}?provider={provider}").header("location", ""))


class Site:
    """A switch, an origin with the bucket `remote`, and hosts. Their logs stay in `base`, and all else is in memory."""

    def __init__(self, base, undo):
        self.base, self.undo, self.memory, self.hosts = base, undo, base / "memory", []
        self.ca = self.tls = self.key = self.token = None
        self.memory.mkdir(parents=True)
        run("mount", "-t", "tmpfs", "tmpfs", self.memory)
        undo.callback(run, "umount", "--lazy", self.memory)
        run("ip", "link", "set", "lo", "up")
        # Without an address of its own, a bridge changes it when a host is added.
        run("ip", "link", "add", "switch", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{OUTSIDE}/24", "dev", "switch")
        self.origin = Origin(also=OUTSIDE)
        undo.callback(self.origin.stop)
        self.origin.make("remote")

    def trust(self, ca, keys, token=None):
        """Sets the credentials of the clients."""
        self.ca, self.tls, self.token = str(ca), ssl.create_default_context(cafile=ca), token
        self.key = keys["AWS_ACCESS_KEY_ID"], keys["AWS_SECRET_ACCESS_KEY"]

    def start_weir(self, hosts=({}, {}, {})):
        """Starts a `WeirHost` for each set of arguments, with the buckets `plain` and `protected` (two replicas). The first one leads."""
        first, *_ = [WeirHost(self, **arguments).start().ready() for arguments in hosts]
        first.weir("create", "--replicas", "1", "ais://plain")
        first.weir("create", "-p", "ec.enabled=true", "-p", "ec.objsize_limit=-1", "-p", "ec.parity_slices=1", "ais://protected")
        first.weir("cluster", "wait", "--timeout", 120)
        voters = min(5, sum(arguments.get("role", "both") in ("both", "gateway") for arguments in hosts))
        until("the gateways vote", lambda: first.metric("weir_raft_voters") >= voters - (voters + 1) % 2)
        first.lead()
        return list(self.hosts)

    @contextlib.contextmanager
    def origin_hanging(self):
        self.origin.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.origin.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def site(base):
    if os.geteuid():
        pytest.skip("needs root")
    for name in "ip", "nft", "nsenter", "setpriv", "fsfreeze", "mkfs.ext4":
        program(name)
    with own_namespaces(base), contextlib.ExitStack() as undo:
        # The pinned boto3 has the short backoff of release 1.45 behind this switch. Its own default waits up to 15 s, and hides failures.
        undo.enter_context(mock.patch("botocore.retries.standard.NEW_RETRIES_ENABLED", True))
        yield Site(base, undo)
