"""A task of Ray, Dask or Celery fails if it leaves a `weir://` file unclosed, and its worker goes on."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.big, pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")]

# The runners listen on all addresses and look for clouds, so the node and the program get a network of their own.
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", 'ip link set lo up && "$@"', "-"]
PROGRAM = """
import asyncio, concurrent.futures, fsspec, json, logging, os, pathlib, sys, threading
from harness.node import Node, weir
LOSING = 'argument', 'local', 'kept', 'rewritten', 'of a thread', 'of a pool', 'cancelled'
def task(kind):
    opened = lambda **options: fsspec.filesystem('weir').open(f'ais/data/{kind}', 'w', **options)
    keep = lambda **options: setattr(sys, kind, opened(**options))
    def in_thread(work): (thread := threading.Thread(target=work)).start(); thread.join()
    async def consume():
        with opened(): await asyncio.Queue().get()
    async def leave(): await asyncio.wait([asyncio.create_task(consume())], timeout=0)
    def train():
        with opened(): sys.step.wait(); sys.step.wait()
        sys.step.wait()
    if kind == 'argument': json.dump(1, opened())
    elif kind == 'local': file = opened(); file.write('1')
    elif kind == 'kept': keep()
    elif kind == 'rewritten': sys.kept.write('1'); sys.kept.flush()
    elif kind == 'of a thread': in_thread(keep)
    elif kind == 'of a pool': sys.pool = concurrent.futures.ThreadPoolExecutor(); sys.pool.submit(keep).result()
    elif kind == 'cancelled': in_thread(lambda: asyncio.run(leave()))
    elif kind == 'allowed': keep(keep_open=True)
    elif kind == 'background':
        logging.getLogger('weir').addHandler(logging.FileHandler(os.environ['WARNINGS']))
        sys.step = threading.Barrier(2); threading.Thread(target=train).start(); sys.step.wait()
    elif kind == 'finish': sys.allowed.close(); sys.step.wait(); sys.step.wait()
    else:
        with opened(): 'ray' in sys.modules and sys.modules['ray'].put(1)
class Actor:
    def __init__(self, kind='closed'): task(kind)
    def run(self, kind): task(kind)
class AsyncActor(Actor):
    async def run(self, kind): await asyncio.sleep(0); task(kind)
    async def items(self, kind): yield 1; task(kind)
    async def hold(self, closes):
        self.file = fsspec.filesystem('weir').open('ais/data/closed', 'w')
        while hasattr(self, 'file'): file = self.file; await asyncio.sleep(0.01)
        if closes: file.close()
    async def release(self):
        while not vars(self).pop('file', None): await asyncio.sleep(0.01)
    async def start(self, kind, in_thread):
        async def work():
            await self.resumed.wait()
            await asyncio.to_thread(task, kind) if in_thread else task(kind)
        self.resumed, self.work = asyncio.Event(), asyncio.create_task(work())
    async def resume(self): self.resumed.set(); await asyncio.wait([self.work])
    async def serve(self, in_thread):
        queue, step = asyncio.Queue(), threading.Barrier(2)
        async def consume():
            await queue.get()
            with fsspec.filesystem('weir').open('ais/data/closed', 'w'): queue.task_done(); await queue.get()
        def save():
            with fsspec.filesystem('weir').open('ais/data/closed', 'w'): step.wait(); step.wait()
        async def feed(): queue.put_nowait(1); await queue.join()
        self.step = (lambda: asyncio.to_thread(step.wait)) if in_thread else feed
        self.work = asyncio.create_task(asyncio.to_thread(save) if in_thread else consume())
    async def advance(self): await self.step()
def fails(call):
    try: call()
    except Exception as error: return '[Errno 125]' in str(error) or error
    return False
def ray(actor=None, **options):
    import ray
    ray.init(num_cpus=1, num_gpus=0, resources={'TPU': 0}, include_dashboard=False, object_store_memory=80 << 20)
    if actor:
        keeper = ray.remote(actor).options(**options).remote('kept')
        assert fails(lambda: ray.get(keeper.run.remote('closed'))) is True
    if actor is AsyncActor:
        keeper = ray.remote(actor).remote()
        for closes in True, False:
            calls = keeper.hold.remote(closes), keeper.release.remote()
            assert [fails(lambda: ray.get(call)) for call in calls] == [not closes, False]
            assert fails(lambda: ray.get(list(keeper.items.remote('closed' if closes else 'local')))) == (not closes)
        for kind in 'argument', 'local', 'kept', 'closed':
            for in_thread in False, True:
                ray.get(keeper.start.remote(kind, in_thread))
                assert fails(lambda: ray.get(keeper.resume.remote())) == (kind != 'closed'), (kind, in_thread)
        for in_thread in True, False:
            ray.get(keeper.serve.remote(in_thread))
            assert fails(lambda: ray.get(keeper.advance.remote())) == (not in_thread)
            if in_thread: ray.get(keeper.advance.remote())
    remote = ray.remote(actor).options(**options).remote().run if actor else ray.remote(task)
    return lambda kind: ray.get(remote.remote(kind))
def dask(processes):
    import distributed
    client = distributed.Client(n_workers=1, threads_per_worker=1, processes=processes, protocol='tcp', dashboard_address=None)
    return lambda kind: client.submit(task, kind).result()
def celery(pool):
    import celery
    folders = {'data_folder_in': 'queue', 'data_folder_out': 'queue'}
    app = celery.Celery(broker='filesystem://', backend=f'file://{os.getcwd()}', broker_transport_options=folders)
    os.mkdir('queue')
    remote = app.task(task)
    if not os.fork(): app.worker_main(['--quiet', 'worker', '--concurrency=1', f'--pool={pool}'])
    return lambda kind: remote.delay(kind).get()
if __name__ == '__main__':
    (node := Node(pathlib.Path.cwd() / 'node', mountpaths=1, shards=1)).start()
    os.environ['WEIR_ENDPOINT'] = node.url
    weir(node.url, 'create', 'ais://data')
    run = eval(sys.argv[1])
    for kind in *LOSING, 'allowed', 'background', 'finish':
        outcomes = fails(lambda: run(kind)), fails(lambda: run('closed'))
        assert outcomes == (kind in LOSING, False), (kind, outcomes)
    assert fsspec.filesystem('weir').find('ais/data') == ['ais/data/allowed', 'ais/data/background', 'ais/data/closed']
    print('checked')
"""


@pytest.mark.parametrize("runner", ["ray()", "ray(Actor)", "ray(AsyncActor)", "dask(True)", "dask(False)",
                                    "ray(Actor, max_concurrency=2)", "celery('prefork')", "celery('threads')"])
def test_an_unclosed_file_fails_its_task(tmp_path, runner):
    (tmp_path / "program.py").write_text(PROGRAM)
    variables = {"PYTHONPATH": f"{Path(__file__).parent}:{os.environ['PYTHONPATH']}", "RAY_USAGE_STATS_ENABLED": "0",
                 "WARNINGS": str(tmp_path / "warnings")}
    done = subprocess.run([*ISOLATED, sys.executable, "program.py", runner], cwd=tmp_path, env=os.environ | variables,
                          capture_output=True, text=True, timeout=180)
    assert "checked" in done.stdout.split(), done.stderr
    assert (tmp_path / "warnings").read_text().count("background work") == 1
