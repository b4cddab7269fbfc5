"""Resizes the images in each tar shard of ais://shards into ais://shards-224. Client and targets need `aistore[etl]` and `pillow`."""

import io
import os
import tarfile

from aistore import Client
from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer
from PIL import Image

client = Client(os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080"))

with client.etl("etl-resize") as etl:

    @etl.init_class()
    class Resize(FastAPIServer):
        def transform(self, data: bytes, path: str, etl_args: str) -> bytes:
            result = io.BytesIO()
            with tarfile.open(fileobj=io.BytesIO(data)) as shard, tarfile.open(fileobj=result, mode="w") as small:
                for member in shard:
                    content = shard.extractfile(member)
                    if member.name.endswith(".jpg"):
                        image = Image.open(io.BytesIO(content.read())).resize((224, 224))
                        content = io.BytesIO()
                        image.save(content, "JPEG")
                        member.size = content.tell()
                        content.seek(0)
                    small.addfile(member, content)
            return result.getvalue()

    job = client.bucket("shards").transform("etl-resize", client.bucket("shards-224"))
    print(client.job(job).wait())
