"""A task of Ray, Dask or Celery fails if it drops a `weir://` file, and its worker goes on."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.big, pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")]

# The runners listen on all addresses and look for clouds, so the node and the program get a network of their own.
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", 'ip link set lo up && "$@"', "-"]
PROGRAM = """
import fsspec, json, os, pathlib, sys
from harness.node import Node, weir
def task(kind):
    opened = lambda: fsspec.filesystem('weir').open(f'ais/data/{kind}', 'w')
    if kind == 'argument': json.dump(1, opened())
    elif kind == 'local': file = opened(); file.write('1')
    else: opened().close()
class Actor:
    def run(self, kind): task(kind)
class AsyncActor:
    async def run(self, kind): task(kind)
def ray(actor=None):
    import ray
    ray.init(num_cpus=1, num_gpus=0, resources={'TPU': 0}, include_dashboard=False, object_store_memory=80 << 20)
    remote = ray.remote(actor).remote().run if actor else ray.remote(task)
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
    run, outcomes = eval(sys.argv[1]), []
    for kind in 'argument', 'closed', 'local', 'last':
        try: outcomes.append(run(kind))
        except OSError as error: outcomes.append('never closed' in str(error) and kind)
    assert outcomes == ['argument', None, 'local', None], outcomes
    assert fsspec.filesystem('weir').find('ais/data') == ['ais/data/closed', 'ais/data/last']
    print('checked')
"""


@pytest.mark.parametrize("runner", ["ray()", "ray(Actor)", "ray(AsyncActor)", "dask(True)", "dask(False)",
                                    "celery('prefork')", "celery('threads')"])
def test_a_dropped_file_fails_its_task(tmp_path, runner):
    (tmp_path / "program.py").write_text(PROGRAM)
    variables = {"PYTHONPATH": f"{Path(__file__).parent}:{os.environ['PYTHONPATH']}", "RAY_USAGE_STATS_ENABLED": "0"}
    done = subprocess.run([*ISOLATED, sys.executable, "program.py", runner], cwd=tmp_path, env=os.environ | variables,
                          capture_output=True, text=True, timeout=180)
    assert "checked" in done.stdout.split(), done.stderr
