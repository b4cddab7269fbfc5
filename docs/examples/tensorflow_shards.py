"""Feeds tf.data from the shards of make_shards.py. Needs `pip install tensorflow boto3`."""

import os
import tarfile
from collections.abc import Iterator

import boto3
import tensorflow as tf

endpoint = os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080")
# A playground accepts any key.
os.environ.setdefault("AWS_ACCESS_KEY_ID", "any")
os.environ.setdefault("AWS_SECRET_ACCESS_KEY", "any")
s3 = boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1")


def texts(shard: bytes) -> Iterator[bytes]:
    body = s3.get_object(Bucket="train", Key=shard.decode())["Body"]
    with tarfile.open(fileobj=body, mode="r|") as tar:
        for member in tar:
            if member.name.endswith(".txt"):
                yield tar.extractfile(member).read()


def samples(shard: tf.Tensor) -> tf.data.Dataset:
    return tf.data.Dataset.from_generator(texts, args=[shard], output_signature=tf.TensorSpec((), tf.string))


shards = tf.data.Dataset.from_tensor_slices([f"shard-{i}.tar" for i in range(4)])
dataset = shards.shuffle(4).interleave(samples, cycle_length=4, num_parallel_calls=4).shuffle(100).batch(32)
print(sum(len(batch) for batch in dataset), "samples")
