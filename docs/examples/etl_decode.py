"""Converts the FLAC files of ais://speech to WAV files in ais://speech-wav. Client and targets need `aistore[etl]` and `soundfile`."""

import io
import os

import soundfile
from aistore import Client
from aistore.sdk.etl.webserver.fastapi_server import FastAPIServer

client = Client(os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080"))

with client.etl("etl-decode") as etl:

    @etl.init_class()
    class Decode(FastAPIServer):
        def transform(self, data: bytes, path: str, etl_args: str) -> bytes:
            samples, rate = soundfile.read(io.BytesIO(data), dtype="int16")
            result = io.BytesIO()
            soundfile.write(result, samples, rate, format="WAV")
            return result.getvalue()

    job = client.bucket("speech").transform("etl-decode", client.bucket("speech-wav"), ext={"flac": "wav"})
    print(client.job(job).wait())
