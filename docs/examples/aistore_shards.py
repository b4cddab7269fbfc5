"""Reads the shards of make_shards.py with the AIStore SDK, which divides them among the workers.

Needs `pip install "aistore[pytorch]"`. With authentication, put a token in AIS_AUTHN_TOKEN.
"""

import os

from aistore import Client
from aistore.pytorch import AISShardReader
from torch.utils.data import DataLoader

endpoint = os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080")
loader = DataLoader(AISShardReader(Client(endpoint).bucket("train")), batch_size=32, num_workers=2)
print(sum(len(names) for names, files in loader), "samples")
