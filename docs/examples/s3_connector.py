"""Reads the shards of make_shards.py with Amazon's S3 connector for PyTorch. Needs `pip install s3torchconnector`."""

import os
import tarfile

from s3torchconnector import S3ClientConfig, S3IterableDataset

endpoint = os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080")
# With authentication, remove `unsigned`.
config = S3ClientConfig(force_path_style=True, unsigned=True)
for shard in S3IterableDataset.from_prefix("s3://train/shard-", region="us-east-1", endpoint=endpoint, s3client_config=config):
    with tarfile.open(fileobj=shard) as tar:
        print(shard.key, len(tar.getnames()), "files")
