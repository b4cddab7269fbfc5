"""`weir.torch` in jobs of Hugging Face's `Trainer`, by the guide's recipe. The ranks are in trainer_jobs.py."""

import pytest
from harness import ranks

pytestmark = pytest.mark.big


@pytest.fixture(scope="module")
def run(scratch):
    with ranks.served(scratch, "trainer_jobs") as run:
        yield run


@pytest.mark.parametrize("workers", [0, 2])
def test_a_job_resumes_with_the_same_steps_on_any_ranks(run, tmp_path, workers):
    def job(count, checkpoint=None):
        trained, predicted = zip(*run("job", ranks.torchrun, count, tmp_path, checkpoint, workers), strict=True)
        assert predicted[0] == list(range(ranks.VAL))
        return ranks.steps(trained)

    ranks.assert_whole_epochs(whole := job(2), 3)
    for count, done in (2, 7), (1, 2), (1, 10):
        assert job(count, f"out/checkpoint-{done}") == {step: samples for step, samples in whole.items() if step >= done}
