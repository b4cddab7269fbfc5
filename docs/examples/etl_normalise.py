"""Sends a class of the AIStore SDK to the targets, and reads ais://texts/a.txt through it. Needs `pip install 'aistore[etl]'`."""

import os
import unicodedata

from aistore import Client
from aistore.sdk.etl import ETLConfig
from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer

client = Client(os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080"))

with client.etl("etl-normalise") as etl:

    @etl.init_class()
    class Normalise(FastAPIServer):
        def transform(self, data: bytes, path: str, etl_args: str) -> bytes:
            text = unicodedata.normalize("NFKC", data.decode())
            return " ".join(text.casefold().split()).encode()

    reader = client.bucket("texts").object("a.txt").get_reader(etl=ETLConfig("etl-normalise"))
    print(reader.read_all().decode())
