"""Unchanged programs of an ordinary user run twice under `weir run`, before MinIO. The second run fetches no object bytes.

test_run_clients.py has the other clients.
"""

import io
import os
import re
import subprocess
import sys

import pytest
from harness import data, guide, runs
from harness.minio import direct, minio
from harness.node import ROOT, binary, search_path
from harness.programs import program

SIZE = 12 << 20
# Each prints the size of `large`, or of all objects below `set/`, which is the same number.
BOTO3 = "import boto3, os; boto3.client('s3').download_file('data', 'large', 'copy'); print(os.path.getsize('copy'))"
TORCH = ("import weir.torch as t; print(sum(sum(sizes.tolist()) for sizes in "
         "t.DataLoader(t.Dataset('s3://data/set/', transform=lambda sample: len(sample['data'])), batch_size=4, num_workers=1)))")
# The image has no S3 library. This program signs its request with curl, and ends by a signal.
TRAIN = f"""
import os, subprocess
subprocess.run('{runs.CURL} --fail $AWS_ENDPOINT_URL/data/large', shell=True, check=True, stdout=subprocess.PIPE)
os.kill(os.getpid(), 15)
"""


@pytest.fixture(scope="module")
def store(scratch):
    pyarrow, parquet = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    table = io.BytesIO()
    parquet.write_table(pyarrow.table({"n": [*range(-50_000, 50_001), SIZE]}), table)
    objects = {"large": data.content("large", SIZE), "model.bin": data.content("model", SIZE), "table.parquet": table.getvalue()}
    with minio(scratch) as url:
        client = direct(url)
        client.create_bucket(Bucket="data")
        for key, body in (objects | {f"set/{n}": data.content(str(n), SIZE // 12) for n in range(12)}).items():
            client.put_object(Bucket="data", Key=key, Body=body)
        yield url


def twice(store, home, *words, **more):
    before = runs.AS_NOBODY if os.geteuid() == 0 else []
    home.chmod(0o777)
    # DuckDB reads only its own variables, and would call AWS without them.
    more |= {"DUCKDB_S3_ENDPOINT": store.removeprefix("http://"), "DUCKDB_S3_USE_SSL": "false"}
    cold, warm = (runs.run(runs.variables(store, home, **more), *words, before=before) for _ in range(2))
    for done in cold, warm:
        assert (done.stdout.split()[-1], runs.messages(done.stderr)) == (str(SIZE), [])
    assert runs.summary(cold.stderr)["origin"] != "0 B"
    assert (runs.summary(warm.stderr)["origin"], runs.summary(warm.stderr)["rate"]) == ("0 B", "100 %")


@pytest.mark.parametrize("name, source", [("boto3", BOTO3), ("weir.torch", TORCH)], ids=["boto3", "weir.torch"])
def test_python(store, tmp_path, name, source):
    pytest.importorskip(name)
    twice(store, tmp_path, sys.executable, "-c", source)


def test_the_guide_prints_what_it_shows(store, tmp_path):
    example, _ = guide.examples_of("test_run_programs")
    (tmp_path / "weir").symlink_to(binary())
    env = runs.variables(store, tmp_path, PATH=f"{tmp_path}:{search_path()}")
    done = subprocess.run(["sh", "-ec", example.text], env=env, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert len(done.stderr.splitlines()) == 2 and done.stderr in (guide.PAGES / "run.md").read_text()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_guides_container(store, tmp_path):
    """The image is this host's /usr, and the container shares the origin's loopback."""
    _, example = guide.examples_of("test_run_programs")
    for name in "root", "nvme":
        (tmp_path / name).mkdir()
    for name in "bin", "lib", "lib64":
        (tmp_path / "root" / name).symlink_to(f"usr/{name}")
    (tmp_path / "root/train.py").write_text(TRAIN)
    # Debian's crun refuses hosts that have both versions of cgroups.
    runc = ROOT / "target/rig-programs/usr/sbin/runc"
    runc = runc if runc.exists() else program("runc")
    changes = {"podman run": f"{program('podman')} --runtime {runc} --root {tmp_path}/images --storage-driver vfs run --network host "
                             "--ulimit nofile=4096:4096 --ulimit nproc=4096:4096",
               "/usr/bin/weir": binary(), "-v /nvme": f"-v {tmp_path}/nvme", "IMAGE": f"-v /usr:/usr:ro --rootfs {tmp_path}/root",
               "python": "python3"}
    line = re.sub("|".join(changes), lambda found: changes[found[0]], example.text)
    for rate in "0 %", "100 %":
        done = subprocess.run(line, shell=True, env=runs.variables(store, tmp_path), capture_output=True, text=True)
        assert (done.returncode, runs.messages(done.stderr), runs.summary(done.stderr)["rate"]) == (128 + 15, [], rate)
