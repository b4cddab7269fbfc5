"""The examples for serving in docs/guide/serving.md, run as they are printed, with `transformers` and `datasets`."""

import importlib.util
import io
import os
import pathlib
import subprocess
import sys

import pytest
from harness import guide
from harness.hub import Hub
from harness.node import Node, search_path

BLOCKS = guide.examples_of("test_serving_guide")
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


def follow_guide(base, model):
    """Runs the examples with the model in this directory."""
    hub, node = Hub(), Node(base / "node", shards=2)
    hub.add(MODEL, {str(path.relative_to(model)): path.read_bytes() for path in model.rglob("*") if path.is_file()})
    hub.add(DATASET, reviews(), kind="datasets")
    hub.name_in(node)
    node.start()
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HF_")}
    environment |= {"PATH": search_path(), "HOME": str(base),
                    "WEIR_ENDPOINT": node.url}
    (_, export), *examples = BLOCKS
    export = export.replace("http://127.0.0.1:8080", node.url)
    programs, [prefetch] = ([text for kind, text in examples if kind == wanted] for wanted in ("python", "sh"))
    try:
        # The last line is the result of the same model, without Weir.
        direct = next(text for text in programs if "from_pretrained" in text).replace(MODEL, str(model))
        program = "\n".join([LOOPBACK_ONLY, *programs, direct])
        *printed, expected = run(["sh", "-c", f'{export}\nexec "$0" -c "$1"', sys.executable, program], environment).split("\n")
        assert printed == ["config.json is there", expected, "25000 reviews", "review 0"]
        assert expected.startswith("384 numbers")
        assert "fetched" in run(["sh", "-ec", prefetch], environment)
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
