"""Reads TFRecord files, which TensorFlow reads fastest. First convert the shards of make_shards.py:

    weir dsort 'ais://train/shard-{0..3}.tar' 'ais://train/records-{0..3}.tfrecord' --by shuffle

Needs `pip install tensorflow==2.16.2 tensorflow-io==0.37.1` for the s3:// scheme. That package supports no later TensorFlow,
and aborts Python on exit with "pure virtual method called".
"""

import os

endpoint = os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080")
os.environ.update(S3_ENDPOINT=endpoint, AWS_REGION="us-east-1")
# A playground accepts any key.
os.environ.setdefault("AWS_ACCESS_KEY_ID", "any")
os.environ.setdefault("AWS_SECRET_ACCESS_KEY", "any")

import tensorflow as tf
import tensorflow_io  # noqa: F401

features = {name: tf.io.FixedLenFeature([], tf.string) for name in ("txt", "cls")}
records = tf.data.TFRecordDataset(tf.io.gfile.glob("s3://train/records-*"), num_parallel_reads=4)
dataset = records.batch(32).map(lambda batch: tf.io.parse_example(batch, features))
print(sum(len(batch["cls"]) for batch in dataset), "samples", flush=True)
