"""A Lightning job on several ranks. It saves checkpoints in Weir, and resumes from the last one when you start it again.

    python lightning_train.py ais://texts weir://ais/runs/first --devices 2
"""

import argparse
from typing import Any

import fsspec
import lightning
import torch
from lightning.pytorch.callbacks import ModelCheckpoint
from weir.torch import DataLoader, Dataset


def decode(sample: dict[str, Any]) -> torch.Tensor:
    """Turns an object into a tensor. Replace this function and the model with your own."""
    return torch.tensor(list(sample["data"][:16].ljust(16))) / 255


class Model(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.layer = torch.nn.Linear(16, 16)

    def training_step(self, batch: torch.Tensor, index: int) -> torch.Tensor:
        self.print(f"step {self.global_step}: epoch {self.current_epoch}, batch {index}", flush=True)
        return torch.nn.functional.mse_loss(self.layer(batch), batch)

    def validation_step(self, batch: torch.Tensor) -> None:
        self.log("loss", torch.nn.functional.mse_loss(self.layer(batch), batch), sync_dist=True)

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.SGD(self.parameters(), lr=0.1)


class Data(lightning.LightningDataModule):
    """Divides a fixed global batch among the ranks, so that a job can resume within an epoch on another number of them."""

    def __init__(self, train: torch.utils.data.Dataset, val: torch.utils.data.Dataset, global_batch: int = 24, workers: int = 0) -> None:
        super().__init__()
        self.train, self.val, self.global_batch, self.workers = train, val, global_batch, workers

    def loader(self, dataset: torch.utils.data.Dataset, shuffle: bool = False) -> DataLoader:
        return DataLoader(dataset, batch_size=self.global_batch // self.trainer.world_size, shuffle=shuffle, num_workers=self.workers)

    def train_dataloader(self) -> DataLoader:
        return self.loader(self.train, shuffle=True)

    def val_dataloader(self) -> DataLoader:
        return self.loader(self.val)

    predict_dataloader = val_dataloader


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("dataset", help="a bucket or a directory of it, as in s3://data/train/")
    parser.add_argument("checkpoints", help="a directory in an existing bucket, as in weir://s3/runs/first")
    parser.add_argument("--devices", type=int, default=1, help="ranks on each host")
    parser.add_argument("--nodes", type=int, default=1, help="hosts, under srun or torchrun")
    parser.add_argument("--accelerator", default="cpu")
    parser.add_argument("--epochs", type=int, default=200)
    args = parser.parse_args()

    # The seed gives every rank, and every restart, the same split.
    train, val = torch.utils.data.random_split(Dataset(args.dataset, transform=decode), [0.9, 0.1], torch.Generator().manual_seed(0))
    saver = ModelCheckpoint(args.checkpoints, "last", every_n_train_steps=10, enable_version_counter=False)
    trainer = lightning.Trainer(accelerator=args.accelerator, devices=args.devices, num_nodes=args.nodes, max_epochs=args.epochs,
                                callbacks=[saver], logger=False, enable_progress_bar=False)

    # `exists` raises during an outage, so the job never starts from scratch by mistake.
    last = f"{args.checkpoints.rstrip('/')}/last.ckpt"
    fs, path = fsspec.url_to_fs(last)
    trainer.fit(Model(), Data(train, val), ckpt_path=last if fs.exists(path) else None)


if __name__ == "__main__":
    main()
