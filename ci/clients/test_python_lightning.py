"""`weir.torch` in jobs of Lightning with its default strategy. The ranks are in lightning_jobs.py."""

import os
import re
import signal
import subprocess
import sys

import pytest
from harness import guide, ranks
from harness.node import ROOT, search_path

pytestmark = pytest.mark.big
WHOLE_VAL = list(range(ranks.VAL))


@pytest.fixture(scope="module")
def run(scratch):
    with ranks.served(scratch, "lightning_jobs") as run:
        yield run


def checked(results, epochs):
    """Returns the steps of training."""
    trained, validated, predicted = zip(*results, strict=True)
    assert sorted(sum(predicted, [])) == WHOLE_VAL
    assert {epoch: ranks.steps(validated).get(epoch) for epoch in epochs} == dict.fromkeys(epochs, WHOLE_VAL)
    return ranks.steps(trained)


@pytest.mark.parametrize("launcher, workers, is_plain", [(ranks.torchrun, 2, False), (ranks.slurm, 0, False), (ranks.slurm, 0, True)])
def test_a_job_resumes_with_the_same_steps_on_any_ranks(run, tmp_path, launcher, workers, is_plain):
    def job(count, checkpoint=None):
        return run("job", launcher, count, tmp_path, checkpoint, ranks.GLOBAL_BATCH, workers, is_plain)

    whole = checked(job(2), range(3))
    ranks.assert_whole_epochs(whole, 3)
    for count, checkpoint, done in (2, "steps/step=7", 7), (1, "steps/step=2", 2), (1, "steps/step=10", 10), (1, "epochs/epoch=0", 5):
        resumed = checked(job(count, f"{checkpoint}.ckpt"), range(done // 5, 3))
        assert resumed == {step: samples for step, samples in whole.items() if step >= done}, checkpoint


def test_another_global_batch_resumes_only_at_the_end_of_an_epoch(run, tmp_path):
    run("job", ranks.torchrun, 1, tmp_path)
    assert all("batch_size=12/ranks" in error for error in run("job", ranks.torchrun, 2, tmp_path, "steps/step=7.ckpt", 24))
    resumed = checked(run("job", ranks.torchrun, 2, tmp_path, "epochs/epoch=1.ckpt", 24), [2])
    assert sorted(sum(resumed.values(), [])) == list(range(ranks.TRAIN))


def test_the_guide_s_job_resumes_after_a_kill(start):
    node = start()
    variables = os.environ | {"PATH": f"{os.path.dirname(sys.executable)}:{search_path()}", "WEIR_ENDPOINT": node.url,
                              "GLOO_SOCKET_IFNAME": "lo", "OMP_NUM_THREADS": "1"}
    [quick_start], (first, again) = guide.examples("training", ["Quick start"]), guide.examples_of("test_python_lightning")
    subprocess.run([sys.executable, "-c", quick_start.text.replace("http://127.0.0.1:8080", node.url)], env=variables, check=True)

    def killed_after(count, block):
        """The step, epoch and batch of the first steps that the job prints."""
        steps, printed = [], ""
        with subprocess.Popen(["sh", "-ec", block.text], cwd=ROOT, env=variables, text=True, start_new_session=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as job:
            try:
                while len(steps) < count:
                    line = job.stdout.readline()
                    assert line, printed
                    printed += line
                    steps += [tuple(map(int, found)) for found in re.findall(r"step (\d+): epoch (\d+), batch (\d+)", line)]
            finally:
                os.killpg(job.pid, signal.SIGKILL)
        return steps

    before, after = killed_after(24, first), killed_after(20, again)
    saved = after[0][0]
    assert before[0] == (0, 0, 0) and saved >= 20 and saved % 10 == 0
    assert after == [(step, *divmod(step, 15)) for step in range(saved, saved + 20)]
