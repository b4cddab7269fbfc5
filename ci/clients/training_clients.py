"""Whole epochs with the libraries of training jobs. It needs torch and more, and runs only by name:

    pytest ci/clients/training_clients.py -s [--tls]
"""

import itertools
import random
import time

import pytest
from harness import shards
from harness.datasets import SMALL, names
from harness.figures import say
from harness.programs import aws_environment
from harness.shards import sample

aistore = pytest.importorskip("aistore")
DataLoader = pytest.importorskip("torch.utils.data").DataLoader
SHARDS, SAMPLES = 8, 1000
ALL = {name: sample(name, SMALL) for shard in range(SHARDS) for name in names(shard, SAMPLES)}
LOOSE = {f"loose/{name}": ALL[name] for name in names(0, 200)}


@pytest.fixture(scope="module")
def bucket(cluster):
    made = aistore.Client(cluster.url).bucket("epochs").create()
    for shard in range(SHARDS):
        made.object(f"shard-{shard}.tar").get_writer().put_content(b"".join(shards.tar(names(shard, SAMPLES), SMALL)))
    for name, body in LOOSE.items():
        made.object(name).get_writer().put_content(body)
    yield made
    made.delete()


def epochs(what, dataset, expected, pair=lambda item: item):
    """Reads two epochs with two workers, and compares every sample."""
    loader = DataLoader(dataset, batch_size=32, num_workers=2, persistent_workers=True, collate_fn=list)
    for wait in ("time to the first batch", "gap between epochs"):
        began, found = time.perf_counter(), []
        for batch in loader:
            if not found:
                say(f"{what}: {wait}, s", time.perf_counter() - began)
            found += map(pair, batch)
        taken = time.perf_counter() - began
        assert sorted(found) == sorted(expected.items())
    say(f"{what}: samples/s", len(found) / taken)


def test_webdataset(cluster, bucket):
    wds = pytest.importorskip("webdataset")
    dataset = wds.WebDataset(f"{cluster.url}/v1/objects/epochs/shard-{{0..{SHARDS - 1}}}.tar", shardshuffle=SHARDS)
    epochs("WebDataset", dataset, ALL, lambda item: (f"{item['__key__']}.bin", item["bin"]))


def test_objects_through_the_sdk(cluster, bucket):
    from aistore.pytorch import AISIterDataset, AISMapDataset
    from aistore.pytorch.batch_iter_dataset import AISBatchIterDataset

    for kind, more in ((AISMapDataset, []), (AISIterDataset, []), (AISBatchIterDataset, [aistore.Client(cluster.url)])):
        epochs(kind.__name__, kind(bucket, *more, prefix_map={bucket: "loose/"}), LOOSE)


def test_objects_in_parallel_ranges(bucket):
    from aistore.pytorch import AISParallelMapDataset

    dataset = AISParallelMapDataset(bucket, prefix_map={bucket: "shard-0"})
    name, content = dataset[0]
    with content:
        assert (name, content.tobytes()) == ("shard-0.tar", bucket.object(name).get_reader().read_all())


def test_shards_through_the_sdk(bucket):
    from aistore.pytorch import AISShardReader

    dataset = AISShardReader(bucket, prefix_map={bucket: "shard-"})
    epochs("AISShardReader", dataset, ALL, lambda item: (f"{item[0]}.bin", item[1]["bin"]))


@pytest.fixture
def plain(request):
    if request.config.getoption("--tls"):
        pytest.skip("this client is set up for HTTP alone")


def test_s3_connector(plain, cluster, bucket, monkeypatch):
    connector = pytest.importorskip("s3torchconnector")
    for name, value in aws_environment().items():
        monkeypatch.setenv(name, value)
    options = {"region": "us-east-1", "endpoint": cluster.url, "transform": lambda reader: (reader.key, reader.read()),
               "s3client_config": connector.S3ClientConfig(force_path_style=True)}
    epochs("S3MapDataset", connector.S3MapDataset.from_prefix("s3://epochs/loose/", **options), LOOSE)
    epochs("S3IterableDataset", connector.S3IterableDataset.from_prefix("s3://epochs/loose/", enable_sharding=True, **options), LOOSE)


@pytest.mark.parametrize("compression, extension", [("", ".tfrecord"), ("GZIP", ".tfrecord.gz")])
def test_records_of_tensorflow_return_to_it(plain, cluster, tmp_path, compression, extension):
    """TensorFlow writes records, a sort makes tars of them and another one records, and TensorFlow reads these."""
    tf = pytest.importorskip("tensorflow")
    rng, path, written = random.Random(1), tmp_path / "records", []
    with tf.io.TFRecordWriter(str(path), compression) as writer:
        for i in range(10_000):
            key = f"{i}/" + "".join(rng.choices("abc é日-", k=rng.randint(1, 120)))
            fields = {kind: rng.randbytes(rng.choice([0, 1, 127, 128, 512, 17_000])) for kind in rng.sample("abcde", rng.randint(1, 4))}
            written.append(sorted({"__key__": key.encode(), **fields}.items()))
            features = {name: {"bytes_list": {"value": [value]}} for name, value in written[-1]}
            writer.write(tf.train.Example(features={"feature": features}).SerializeToString())
    steps = [shards.Bucket(cluster.url, f"step-{step}{extension}").create() for step in range(3)]
    steps[0].put(f"out-00000{extension}", path.read_bytes())
    for (source, to), forms in zip(itertools.pairwise(steps), [(extension, ".tar"), (".tar", extension)], strict=True):
        source.sorted(source.sort("out-{00000..00001}", to, input_extension=forms[0], output_extension=forms[1], output_shard_size="1GB"))
    path.write_bytes(steps[2].get(f"out-00000{extension}"))
    found = [tf.train.Example.FromString(record.numpy()).features.feature for record in tf.data.TFRecordDataset(path, compression)]
    assert sorted(sorted((name, value.bytes_list.value[0]) for name, value in one.items()) for one in found) == sorted(written)
