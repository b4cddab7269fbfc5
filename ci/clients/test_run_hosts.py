"""`weir run` on hosts in network namespaces: they pool their disks, outlast each other, and leave the next job a warm cache."""

import concurrent.futures
import contextlib
import os
import pathlib
import random
import signal
import subprocess
import sys
import time

import pytest
from faults import OUTSIDE, Host, site
from harness import runs

MIB, SAMPLES, SAMPLE, MODEL = 1 << 20, 400, 110_000, 48 << 20
# Follows one order for each line. It answers with the bytes that it has moved.
# It never repeats a read. Other calls get the three attempts of an SDK, without its pauses.
PROGRAM = """
import http.client, os, re, sys
proxy, origin = os.environ["http_proxy"], os.environ["AWS_ENDPOINT_URL"]
if os.environ.get("AT_NODE"):
    proxy, origin = os.environ["WEIR_ENDPOINT"], ""
link = http.client.HTTPConnection(proxy.removeprefix("http://"), timeout=60)
def ask(method, key, body=None, **headers):
    for _ in range(1 if method == "GET" and key[0] != "?" else 3):
        link.request(method, origin + "/remote/" + key, body, headers)
        answer = link.getresponse()
        content = answer.read()
        if answer.status != 503:
            break
    assert answer.status < 300, (method, key, answer.status, content)
    return content, answer.getheader("etag")
def model(size):
    return sum(len(ask("GET", "model", Range=f"bytes={at}-{at + (8 << 20) - 1}")[0]) for at in range(0, int(size), 8 << 20))
def read(*numbers):
    return sum(len(ask("GET", f"set/{int(number):08}")[0]) for number in numbers)
def write(*keys):
    for key in keys:
        ask("PUT", key, key.encode())
        assert ask("GET", key)[0] == key.encode() and key.encode() in ask("GET", "?list-type=2&prefix=" + key)[0]
    return len(keys)
def begin(key):
    global upload, tag
    upload = re.search(b"<UploadId>(.*)</UploadId>", ask("POST", key + "?uploads")[0])[1].decode()
    tag = ask("PUT", f"{key}?partNumber=1&uploadId={upload}", bytes(5 << 20))[1]
    return 0
def finish(key):
    tags = tag, ask("PUT", f"{key}?partNumber=2&uploadId={upload}", b"x")[1]
    parts = "".join(f"<Part><PartNumber>{n + 1}</PartNumber><ETag>{tag}</ETag></Part>" for n, tag in enumerate(tags))
    ask("POST", f"{key}?uploadId={upload}", f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
    return len(ask("GET", key)[0])
print(0, flush=True)
for line in sys.stdin:
    name, *words = line.split()
    link.close()
    print(globals()[name](*words), flush=True)
"""


class Task:
    """One run. The hosts share a home directory, and each has its own disk."""

    def __init__(self, at, host, flags=(), **variables):
        self.host, self.log = host, at.base / f"task-{time.monotonic_ns()}.log"
        env = runs.variables(f"http://{OUTSIDE}:{at.origin.port}", at.memory, **variables)
        words = runs.command(sys.executable, "-c", PROGRAM, flags=["--disk", host.disk.path, *flags])
        with open(self.log, "w") as log:
            self.process = subprocess.Popen([*host.enter, *words], env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                            stderr=log, text=True)
        at.undo.enter_context(self.process)
        at.undo.callback(self.process.kill)

    def answer(self):
        line = self.process.stdout.readline()
        assert line, self.log.read_text()
        return int(line)

    def do(self, *words):
        print(*words, file=self.process.stdin, flush=True)
        return self.answer()

    def lose_power(self):
        """The host falls silent, without resetting its connections."""
        children = pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        subprocess.run([*self.host.enter, "ip", "link", "set", "eth0", "down"], check=True)
        for pid in self.process.pid, *map(int, children):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def each(tasks, work):
    with concurrent.futures.ThreadPoolExecutor(len(tasks)) as pool:
        return list(pool.map(work, range(len(tasks)), tasks))


def srun(at, hosts, job, flags=(), **variables):
    began = time.monotonic()
    step = {"SLURM_JOB_ID": job, "SLURM_STEP_ID": 0, "SLURM_STEP_NUM_TASKS": len(hosts), "SLURM_STEP_NUM_NODES": len(hosts)}
    tasks = [Task(at, host, flags, SLURM_PROCID=rank, **step, **variables) for rank, host in enumerate(hosts)]
    each(tasks, lambda _, task: task.answer())
    print(f"{len(hosts)} hosts have started in {time.monotonic() - began:.1f} s")
    return tasks


def end(tasks):
    """Returns what each has printed."""
    for task in tasks:
        task.process.stdin.close()
    assert [task.process.wait(120) for task in tasks] == [0] * len(tasks)
    return [task.log.read_text() for task in tasks]


def epoch(tasks, seed):
    order = random.Random(seed).sample(range(SAMPLES), SAMPLES)
    assert sum(each(tasks, lambda rank, task: task.do("read", *order[rank :: len(tasks)]))) == SAMPLES * SAMPLE


def train(tasks):
    assert set(each(tasks, lambda _, task: task.do("model", MODEL))) == {MODEL}
    for seed in range(3):
        epoch(tasks, seed)


@pytest.fixture
def at(tmp_path):
    with site(tmp_path) as at:
        at.origin.make("remote", "set/", SAMPLE, count=SAMPLES)
        at.origin.make("remote", "model", MODEL)
        at.origin.set(far_ms=20)
        yield at


def fetched(at):
    """The origin's bytes since the last call, as a multiple of the data."""
    ratio = at.origin.counts()["bytes"] / (MODEL + SAMPLES * SAMPLE)
    at.origin.reset()
    print(f"the origin has sent {ratio:.3f} times the data")
    return ratio


def test_eight_hosts_fetch_the_data_once_and_the_next_job_finds_it(at):
    hosts = [Host(at) for _ in range(8)]
    for job, order, most in (1, hosts, 1.05), (2, hosts[::-1], 0.1):
        tasks = srun(at, order, job)
        train(tasks)
        printed = end(tasks)
        assert fetched(at) <= most
        assert [runs.messages(errors) for errors in printed] == [[]] * 8
        assert {runs.summary(errors)["pool"] for errors in printed} == {"8"}
    assert runs.processes(at.memory) == {} and list(at.memory.glob(".cache/*/jobs/*")) == []


@pytest.mark.parametrize(("hosts", "dead", "how"), [
    (3, 2, "kill"), (3, 1, "power"), pytest.param(2, 1, "power", marks=pytest.mark.big),
    *(pytest.param(8, dead, how, marks=pytest.mark.big) for dead in (2, 5) for how in ("kill", "power"))])
def test_dead_hosts_fail_no_call_on_the_others(at, hosts, dead, how):
    # The proxy would hide a failure of the node, which Weir's own clients use.
    tasks = srun(at, [Host(at) for _ in range(hosts)], 1, AT_NODE=1)
    epoch(tasks, 0)
    lost, left = tasks[:dead], tasks[dead:]
    each(left, lambda rank, task: task.do("begin", f"parts-{rank}"))
    for task in lost:
        task.lose_power() if how == "power" else task.process.kill()
    began = time.monotonic()

    def go_on(rank, task):
        for turn in range(12):
            assert task.do("read", *range(turn * 8, turn * 8 + 8)) == 8 * SAMPLE
            assert task.do("write", f"out-{rank}-{turn}") == 1
        assert (task.do("finish", f"parts-{rank}"), task.do("model", MODEL)) == (5 * MIB + 1, MODEL)

    each(left, go_on)
    epoch(left, 1)
    print(f"the others took {time.monotonic() - began:.1f} s")
    assert all(runs.summary(errors) for errors in end(left))


def test_a_late_host_joins_and_an_early_one_waits_for_the_others(at):
    flags = ["--hosts", 3, "--job", "late"]
    early = [Task(at, Host(at), [*flags, "--wait", "8s"]) for _ in range(2)]
    each(early, lambda _, task: task.answer())
    late = Task(at, Host(at), flags)
    epoch(early, 0)
    late.answer()
    epoch([*early, late], 1)
    late.process.stdin.close()
    at.origin.reset()
    epoch(early, 2)
    assert late.process.poll() is None and fetched(at) <= 0.2
    *warned, silent = map(runs.messages, end([*early, late]))
    assert silent == [] and all(len(lines) == 1 and "only 2 of 3 hosts" in lines[0] for lines in warned)


@pytest.mark.parametrize("obstacle", ["no shared directory", "a firewall"])
def test_hosts_that_cannot_meet_cache_alone(at, obstacle):
    hosts = [Host(at) for _ in range(2)]
    for host in hosts if obstacle == "a firewall" else []:
        at.undo.enter_context(host.dropping(f"ip saddr != {OUTSIDE}"))
    shared = {host: host.state.path if obstacle == "no shared directory" else at.memory for host in hosts}
    tasks = [Task(at, host, ["--wait", "1s", "--shared-dir", shared[host]], MASTER_ADDR=hosts[0].address, MASTER_PORT=29500, PET_NNODES=2)
             for host in hosts]
    for task in tasks:
        assert [task.answer(), task.do("read", 1), task.do("read", 1), task.do("write", "out")] == [0, SAMPLE, SAMPLE, 1]
    for errors in end(tasks):
        [message] = runs.messages(errors)
        assert "caches alone" in message
    assert at.origin.counts()["bytes"] == 2 * (SAMPLE + len("out"))


def test_the_ports_between_hosts_serve_no_stranger(at):
    tasks = srun(at, [Host(at) for _ in range(2)], 1)
    epoch(tasks, 0)
    listening = subprocess.run([*tasks[0].host.enter, "ss", "-Hltn"], capture_output=True, text=True, check=True).stdout
    addresses = {line.split()[3] for line in listening.splitlines() if not line.split()[3].startswith("127.")}
    assert len(addresses) == 3
    urls = [f"{scheme}://{address}/{path}" for address in addresses for scheme in ("http", "https")
            for path in ("s3/remote/set/00000000", "v1/objects/remote/set/00000000?provider=aws", "v1/daemon?what=smap")]
    statuses = each(urls, lambda _, url: subprocess.run(["curl", "-ksm", "2", "-o", "/dev/null", "-w", "%{http_code}", url],
                                                        capture_output=True, text=True).stdout)
    assert set(statuses) <= {"000", "400", "401", "403"}
    end(tasks)
