"""Fetches random members of the shards of make_shards.py in one request. Needs `pip install aistore`."""

import os
import random

from aistore import Client

endpoint = os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080")
client = Client(endpoint)
samples = [(f"shard-{i // 100}.tar", f"{i:04}.txt") for i in range(400)]
batch = client.batch(bucket=client.bucket("train"))
for shard, member in random.sample(samples, 32):
    batch.add(shard, archpath=member)
print([text.decode() for item, text in batch.get()][:3])
