"""One epoch of a PyTorch `DataLoader` with each of the usual datasets. `python perf/page loaders` runs it.

It needs two idle cores, and `pip install tools/python torch pillow aistore litdata s3torchconnector webdataset`.
"""

import io
import itertools
import multiprocessing
import shutil
from concurrent.futures import ProcessPoolExecutor

import boto3
import litdata
import numpy
import pytest
import s3torchconnector
import torch
import webdataset
import weir.torch
from harness.figures import save_result, scale
from harness.stage import tar
from litdata.streaming import Cache
from loader_site import measure, site  # noqa: F401
from PIL import Image
from torch.utils.data import DataLoader

SHARDS, MEMBERS, BATCH, ROUNDS = scale(16, trial=2), 128, 128, scale(3, trial=1)
SAMPLES = SHARDS * MEMBERS
# The loaders that are also measured with JPEG decoding, in one round.
DECODING = ["local files", "Weir, objects", "s3torchconnector"]


def image(seed):
    pixels = numpy.random.default_rng(seed).integers(0, 256, (150, 200, 3), dtype="u1")
    Image.fromarray(pixels).resize((500, 375), Image.BICUBIC).save(body := io.BytesIO(), "JPEG", quality=88)
    return body.getvalue()


def decode(content):
    """Returns a small crop, so that the transfer from the workers does not decide."""
    return torch.from_numpy(numpy.array(Image.open(io.BytesIO(content)).crop((0, 0, 64, 64))))


def fill(site):
    """Stores the images as objects, as tar shards and as litdata's chunks. Returns their total size."""
    images = [image(seed) for seed in range(MEMBERS)] * SHARDS
    (site.home / "chunks").mkdir()
    chunks = Cache(str(site.home / "chunks"), chunk_size=MEMBERS)
    for n, content in enumerate(images):
        site.put(f"objects/{n}.jpg", content)
        chunks[n] = content
    for shard in range(SHARDS):
        site.put(f"shards/{shard}.tar", tar({f"{n}.jpg": images[n] for n in range(shard * MEMBERS, (shard + 1) * MEMBERS)}))
    chunks.done()
    chunks.merge()
    for path in (site.home / "chunks").iterdir():
        site.put(f"chunks/{path.name}", path.read_bytes())
    return sum(map(len, images))


class Batches(torch.utils.data.Dataset):
    def __init__(self, read):
        self.__getitems__ = read

    def __len__(self):
        return SAMPLES


def local_files(site, transform, **options):
    def read(n):
        with open(f"{site.home}/local/objects/{n}.jpg", "rb", buffering=0) as file:
            return transform(file.read())
    return DataLoader(Batches(lambda numbers: list(map(read, numbers))), shuffle=True, **options)


def weir_objects(_, transform, **options):
    dataset = weir.torch.Dataset("ais://data/objects/", transform=lambda sample: transform(sample["data"]))
    return weir.torch.DataLoader(dataset, shuffle=True, **options)


def weir_shards(_, transform, **options):
    dataset = weir.torch.Dataset("ais://data/shards/", shards=True, transform=lambda sample: transform(sample["jpg"]))
    return weir.torch.DataLoader(dataset, shuffle=True, **options)


def connector(site, transform, **options):
    dataset = s3torchconnector.S3MapDataset.from_prefix(
        "s3://data/objects/", region="us-east-1", endpoint=site.client.endpoint, transform=lambda reader: transform(reader.read()),
        s3client_config=s3torchconnector.S3ClientConfig(force_path_style=True))
    return DataLoader(dataset, shuffle=True, **options)


def sdk(site, transform, **options):
    client = site.sdk()

    def read(numbers):
        batch = client.batch(bucket=client.bucket("data"))
        for n in numbers:
            batch.add(f"shards/{n // MEMBERS}.tar", archpath=f"{n}.jpg")
        return [transform(content) for _, content in batch.get()]
    return DataLoader(Batches(read), shuffle=True, **options)


def web_dataset(_, transform, **options):
    s3 = boto3.client("s3", config=boto3.session.Config(signature_version="s3v4"))
    urls = [s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": f"shards/{n}.tar"}) for n in range(SHARDS)]
    dataset = webdataset.WebDataset(urls, shardshuffle=SHARDS).shuffle(1000).map(lambda sample: transform(sample["jpg"]))
    return DataLoader(dataset, **options)


def lit_data(site, transform, **options):
    shutil.rmtree(cache := site.home / "litdata", ignore_errors=True)
    dataset = litdata.StreamingDataset("s3://data/chunks", cache_dir=str(cache), shuffle=True, transform=transform,
                                       storage_options={"endpoint_url": site.client.endpoint})
    return DataLoader(dataset, **options)


# The function that makes each loader, and the directory that it reads.
LOADERS = {
    "local files": (local_files, "objects"),
    "Weir, objects": (weir_objects, "objects"),
    "Weir, tar shards": (weir_shards, "shards"),
    "AIStore SDK, batches": (sdk, "shards"),
    "s3torchconnector": (connector, "objects"),
    "WebDataset": (web_dataset, "shards"),
    "litdata": (lit_data, "chunks"),
}


def epoch(site, name, decodes, total_bytes):
    make, directory = LOADERS[name]
    loader = make(site, decode if decodes else len, batch_size=BATCH, num_workers=2 if decodes else 0)
    site.warm(directory)

    def run():
        batches = [len(batch) if decodes else int(batch.sum()) for batch in loader]
        assert sum(batches) == (SAMPLES if decodes else total_bytes), name
        return SAMPLES
    return measure(site.servers, run)


@pytest.mark.timeout(3600)
def test_loaders(site):
    total_bytes, epochs = fill(site), {"raw": {}, "decoded": {}}
    for round_, decodes, name in itertools.product(range(ROUNDS), (False, True), LOADERS):
        if decodes and (round_ or name not in DECODING):
            continue
        # The runtimes of some loaders do not survive a fork, so none may start in this process.
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
            cost = process.submit(epoch, site, name, decodes, total_bytes).result()
        epochs["decoded" if decodes else "raw"].setdefault(name, []).append(cost._asdict())
    save_result(epochs)
