"""One rank of a plain ImageFolder job. It runs an epoch for each line of input, and prints the number of its samples."""

import sys

import torch
from torch.utils.data import DataLoader, DistributedSampler
from torchvision import datasets, transforms


def main(path: str, rank: int, ranks: int) -> None:
    torch.set_num_threads(1)
    print(0, flush=True)
    sys.stdin.readline()
    steps = [transforms.RandomResizedCrop(224), transforms.RandomHorizontalFlip(), transforms.ToTensor()]
    images = datasets.ImageFolder(path, transforms.Compose(steps))
    sampler: DistributedSampler[int] = DistributedSampler(images, ranks, rank)
    loader = DataLoader(images, batch_size=32, sampler=sampler, num_workers=4, persistent_workers=True)
    while True:
        print(sum(len(labels) for _, labels in loader), flush=True)
        if not sys.stdin.readline():
            return
        sampler.set_epoch(sampler.epoch + 1)


main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
