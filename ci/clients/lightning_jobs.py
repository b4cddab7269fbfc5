"""One rank of the jobs of test_python_lightning.py."""

import os
import runpy

import lightning
import torch
from harness import guide, ranks
from lightning.pytorch.callbacks import ModelCheckpoint
from weir.torch import DataLoader

Data = runpy.run_path(str(guide.EXAMPLES / "lightning_train.py"))["Data"]


class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer, self.trained, self.validated = torch.nn.Linear(1, 1), {}, {}

    def training_step(self, batch):
        self.trained[self.global_step] = batch.tolist()
        return self.layer(batch[:, None].float()).mean()

    def validation_step(self, batch):
        if not self.trainer.sanity_checking:
            self.validated.setdefault(self.current_epoch, []).extend(batch.tolist())

    def predict_step(self, batch):
        return batch.tolist()

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.001)


def job(variables, place, checkpoint=None, global_batch=ranks.GLOBAL_BATCH, workers=0, is_plain=False):
    """Runs the example's data module, or gives the trainer loaders that were made before its process group."""
    os.environ.update({name: str(value) for name, value in variables.items()})
    devices, (train, val) = variables.get("WORLD_SIZE") or variables["SLURM_NTASKS"], ranks.datasets(place)
    savers = [ModelCheckpoint("steps", "{step}", every_n_train_steps=1, save_top_k=-1), ModelCheckpoint("epochs", "{epoch}", save_top_k=-1)]
    trainer = lightning.Trainer(accelerator="cpu", devices=devices, max_epochs=3, logger=False, enable_progress_bar=False, callbacks=savers)
    model, size = Model(), global_batch // devices
    try:
        if is_plain:
            trainer.fit(model, DataLoader(train, size, True), DataLoader(val, size), ckpt_path=checkpoint)
            predicted = trainer.predict(model, DataLoader(val, size))
        else:
            trainer.fit(model, data := Data(train, val, global_batch, workers), ckpt_path=checkpoint)
            predicted = trainer.predict(model, data)
    except ValueError as error:
        return str(error)
    return model.trained, model.validated, [value for batch in predicted for value in batch]
