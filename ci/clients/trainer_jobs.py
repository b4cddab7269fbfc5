"""One rank of the jobs of test_python_trainer.py."""

import os

import torch
import transformers
from harness import guide, ranks
from transformers import Trainer, TrainingArguments  # noqa: F401


class Model(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.layer, self.batches = torch.nn.Linear(1, 1), []

    def forward(self, value, labels):
        self.batches += [value.tolist()] if self.training else []
        return {"loss": self.layer(value[:, None].float()).mean(), "logits": value}


def features(sample):
    return {"value": ranks.number(sample), "labels": 0}


def job(variables, place, checkpoint=None, workers=0):
    os.environ.update({name: str(value) for name, value in variables.items()})
    (train, val), recipe, model = ranks.datasets(place, features), {}, Model()
    [example] = guide.examples_of("test_python_trainer")
    exec(example.text, recipe)
    recipe["Trainer"].global_batch = ranks.GLOBAL_BATCH
    options = transformers.TrainingArguments("resumed" if checkpoint else "out", num_train_epochs=3, save_steps=1, eval_strategy="epoch",
                                             report_to="none", use_cpu=True, disable_tqdm=True, dataloader_num_workers=workers)
    trainer = recipe["Trainer"](model, options, train_dataset=train, eval_dataset=val)
    last = trainer.train(checkpoint).global_step
    return dict(enumerate(model.batches, last - len(model.batches))), trainer.predict(val).predictions.tolist()
