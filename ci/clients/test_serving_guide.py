"""The examples for serving in docs/guide/serving.md, run as they are printed, and `datasets` beside them."""

import importlib.util
import io
import json
import os
import pathlib
import signal
import subprocess
import sys

import pytest
from harness import guide
from harness.hub import Hub
from harness.node import ROOT, Node, search_path
from harness.ports import free_port

SERVE, ASK = guide.examples_of("test_serving_guide")
MODEL, DATASET = "sentence-transformers/all-MiniLM-L6-v2", "stanfordnlp/imdb"
# The libraries count downloads and ask for previews at fixed hosts. Without a connection they go on.
LOOPBACK_ONLY = """
import socket
look = socket.getaddrinfo
def look_here(host, *more, **options):
    if host != "127.0.0.1":
        raise socket.gaierror(host)
    return look(host, *more, **options)
socket.getaddrinfo = look_here
"""
TINY_MODEL = """
import sys, transformers
words = "[PAD] [UNK] [CLS] [SEP] [MASK] a weir holds water back".split()
transformers.BertTokenizer(vocab={word: number for number, word in enumerate(words)}).save_pretrained(sys.argv[1])
shape = dict(vocab_size=len(words), hidden_size=384, num_hidden_layers=1, intermediate_size=32)
transformers.BertModel(transformers.BertConfig(**shape)).save_pretrained(sys.argv[1])
"""
OTHER_LIBRARIES = f"""
import os, datasets, huggingface_hub
print("config.json" in os.listdir(huggingface_hub.snapshot_download("{MODEL}", allow_patterns=["*.json", "*.safetensors"])))
print(len(datasets.load_dataset("{DATASET}", split="train")))
print(next(iter(datasets.load_dataset("{DATASET}", split="train", streaming=True)))["text"], flush=True)
# pyarrow may abort the interpreter's shutdown while its threads still read ahead.
os._exit(0)
"""

pytestmark = pytest.mark.skipif(not importlib.util.find_spec("torch"), reason="this environment has no PyTorch")


def run(command, environment):
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr[-3000:]
    return done.stdout.strip()


def reviews():
    import pyarrow.parquet

    table, file = pyarrow.table({"text": [f"review {n}" for n in range(25_000)], "label": [n % 2 for n in range(25_000)]}), io.BytesIO()
    pyarrow.parquet.write_table(table, file, row_group_size=1000)
    return {"README.md": b"# Reviews\n", "data/train-00000-of-00001.parquet": file.getvalue()}


def embedding(commands, environment):
    """Runs commands that end with the model server. Returns what they printed before it, and its answer."""
    port, printed = free_port(), ""
    with subprocess.Popen(["sh", "-ec", f"{commands.strip()} --port {port}"], cwd=ROOT, env=environment, text=True,
                          stdout=subprocess.PIPE, start_new_session=True) as server:
        try:
            while not (line := server.stdout.readline()).startswith("serving "):
                assert line, printed
                printed += line
            return printed, json.loads(run(["sh", "-ec", ASK.text.replace(":8000", f":{port}")], environment))
        finally:
            os.killpg(server.pid, signal.SIGKILL)


def follow_guide(base, model):
    """Runs the examples with the model in this directory."""
    hub, node = Hub(), Node(base / "node", shards=2)
    hub.add(MODEL, {str(path.relative_to(model)): path.read_bytes() for path in model.rglob("*") if path.is_file()})
    hub.add(DATASET, reviews(), kind="datasets")
    hub.name_in(node)
    node.start()
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HF_")}
    (base / "sitecustomize.py").write_text(LOOPBACK_ONLY)
    environment |= {"PATH": f"{os.path.dirname(sys.executable)}:{search_path()}", "HOME": str(base), "PYTHONPATH": str(base),
                    "WEIR_ENDPOINT": node.url}
    try:
        printed, vector = embedding(SERVE.text.replace("http://127.0.0.1:8080", node.url), environment)
        assert "fetched" in printed and len(vector) == 384
        # The same model from a directory, without Weir.
        assert embedding(SERVE.text.splitlines()[-1].replace(MODEL, str(model)), environment) == ("", vector)
        others = run([sys.executable, "-c", OTHER_LIBRARIES], environment | {"HF_ENDPOINT": f"{node.url}/v1/hf"})
        assert others.split("\n") == ["True", "25000", "review 0"]
    finally:
        node.stop()


def test_the_examples(tmp_path):
    run([sys.executable, "-c", TINY_MODEL, tmp_path / "model"], os.environ)
    follow_guide(tmp_path, tmp_path / "model")


@pytest.mark.big
def test_a_real_model_gives_equal_results(tmp_path):
    import huggingface_hub

    files = ["*.json", "*.txt", "model.safetensors"]
    follow_guide(tmp_path, pathlib.Path(huggingface_hub.snapshot_download(MODEL, allow_patterns=files)))
