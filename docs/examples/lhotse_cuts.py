"""Packs eight recordings into a shard, and has Lhotse fetch all their cuts in one request. Needs `pip install lhotse aistore`."""

import io
import os

import numpy
import soundfile
from aistore import Client
from lhotse import AudioSource, CutSet, Recording
from lhotse.ais import AISBatchLoader

endpoint = os.environ.get("WEIR_ENDPOINT", "http://127.0.0.1:8080")
os.environ["AIS_ENDPOINT"] = endpoint
client = Client(endpoint)
speech = client.bucket("speech").create(exist_ok=True)
cuts = []
for i in range(8):
    wav = io.BytesIO()
    soundfile.write(wav, numpy.zeros(16000), 16000, format="WAV")
    speech.object(f"{i}.wav").get_writer().put_content(wav.getvalue())
    source = AudioSource(type="url", channels=[0], source=f"ais://speech/shard.tar/{i}.wav")
    cuts.append(Recording(str(i), [source], sampling_rate=16000, num_samples=16000, duration=1).to_cut())
for job in speech.objects(obj_template="{0..7}.wav").archive("shard.tar"):
    client.job(job).wait()

loaded = AISBatchLoader()(CutSet.from_cuts(cuts))
print(sum(cut.load_audio().size for cut in loaded) // 16000, "seconds")
