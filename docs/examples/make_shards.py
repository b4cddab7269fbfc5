"""Stores 400 samples as four tar shards in ais://train, which the other examples read. Real shards should have 100 MB to 1 GB."""

import io
import tarfile

import weir

client = weir.Client()
client.create_bucket("ais://train")
for shard in range(4):
    body = io.BytesIO()
    with tarfile.open(fileobj=body, mode="w") as tar:
        for sample in range(shard * 100, shard * 100 + 100):
            for kind, text in [("txt", f"sample {sample}"), ("cls", str(sample % 10))]:
                member = tarfile.TarInfo(f"{sample:04}.{kind}")
                member.size = len(text)
                tar.addfile(member, io.BytesIO(text.encode()))
    client.write(f"ais://train/shard-{shard}.tar", body.getvalue())
