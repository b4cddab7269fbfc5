"""Lightning saves with write-back while the whole cluster is killed again and again."""

import io
import random
import subprocess
import sys
import time

import pytest
from harness import repeats
from harness.cluster import Cluster
from harness.gate import FAULTS, QUICK_ORIGIN, Gate
from harness.losses import until
from harness.minio import direct, minio
from harness.node import ORIGIN_KEYS, weir
from harness.programs import aws_environment

pytestmark = pytest.mark.big

KILLS = 10
TRAINER = """
import lightning, time, torch
class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(500, 500)
    def training_step(self, batch):
        return self.layer(batch).sum()
    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), lr=0.1)
while True:
    keep = lightning.pytorch.callbacks.ModelCheckpoint("s3://runs/kept", monitor="step", mode="max", save_top_k=2, save_last=True)
    trainer = lightning.Trainer(max_epochs=10**6, callbacks=[keep], logger=False, enable_progress_bar=False, enable_model_summary=False)
    try:
        trainer.fit(Model(), torch.utils.data.DataLoader(torch.ones(1, 500)), ckpt_path="last")
    except Exception as error:
        print("the trainer begins again after", repr(error), flush=True)
        time.sleep(1)
"""


def checkpoints(client):
    return {row["Key"]: row["ETag"] for row in client.list_objects_v2(Bucket="runs", Prefix="kept/epoch=").get("Contents", [])}


@pytest.mark.timeout(900)
def test_the_origin_alone_always_has_a_checkpoint_that_loads(scratch, tmp_path):
    import torch

    chance, steps = random.Random(2), []
    with minio(scratch) as url, Gate(url) as gate:
        origin = direct(url)
        origin.create_bucket(Bucket="runs")
        cluster = Cluster(tmp_path, hosts=3, mountpaths=1, shards=1, origins=[gate.url], environment=ORIGIN_KEYS | QUICK_ORIGIN)
        cluster.start()
        weir(cluster.url, "cluster", "wait")
        weir(cluster.url, "cache", "set", "s3://runs", "--write-back", "--max-pending-changes", "30")
        repeats.expect(repeats.During.KILL)
        trainer = subprocess.Popen([sys.executable, "-c", TRAINER], cwd=tmp_path, env=aws_environment() | {"AWS_ENDPOINT_URL": cluster.url})
        try:
            with gate.failing(*FAULTS, *[None] * 5 * len(FAULTS)):
                for _ in range(KILLS):
                    before = len(gate.changes)
                    until("the origin gets more changes", lambda before=before: len(gate.changes) > before + 5 and checkpoints(origin))
                    time.sleep(chance.random())
                    for node in cluster.nodes:
                        node.kill9()
                    saved = [origin.get_object(Bucket="runs", Key=name)["Body"].read() for name in checkpoints(origin)]
                    steps.append(max(torch.load(io.BytesIO(content))["global_step"] for content in saved))
                    cluster.start()
            trainer.kill()
            weir(cluster.url, "flush", "s3://runs")
            assert checkpoints(direct(cluster.url)) == checkpoints(origin)
        finally:
            trainer.kill()
            trainer.wait()
            cluster.stop()
    print(steps, gate.met)
    assert steps == sorted(steps) and steps[-1] > steps[0] + KILLS
    # Between the kills too, no deletion took the last checkpoint.
    there = set()
    for method, name in (change for change in gate.changes if "epoch=" in change[1]):
        (there.add if method == "PUT" else there.discard)(name)
        assert there
