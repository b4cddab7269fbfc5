"""Reads the shards of make_shards.py with WebDataset. Needs `pip install webdataset torch`."""

import os

import webdataset as wds

endpoint = os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080")
# On several hosts, add `nodesplitter=wds.split_by_node`, or every host reads all shards.
shards = wds.WebDataset(endpoint + "/v1/objects/train/shard-{0..3}.tar", shardshuffle=4)
loader = wds.WebLoader(shards.shuffle(100).decode().to_tuple("txt", "cls"), batch_size=32, num_workers=2)
print(sum(len(labels) for texts, labels in loader), "samples")
