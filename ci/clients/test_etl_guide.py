"""The examples of docs/guide/etl.md and docs/examples, run as they are printed: Python programs, definitions, and commands."""

import io
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tarfile
import wave

import pytest
import requests
from harness import guide
from harness.node import binary

pytest.importorskip("fastapi", reason="the environment of SDK 1.26.0 has aistore[etl]")
Image = pytest.importorskip("PIL.Image", reason="this environment has no pillow")
soundfile = pytest.importorskip("soundfile", reason="this environment has no soundfile")

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
TEXT = "\uff37\uff45\uff49\uff52  stores\tOBJECTS"
RATE = 16_000
# Programs of examples that a host may lack. Any of a row will do.
NEEDED = {"mogrify": ["mogrify"], "ffmpeg": ["ffmpeg"], "wasip1": ["go"], ".wasm": ["wasmtime", "wasmer"]}
# The blocks below each heading, without the configurations of nodes.
GUIDE = {heading: blocks for heading, all_ in guide.sections("etl").items()
         if (blocks := [block for block in all_ if block.language != "toml"])}


def program(names):
    return next(filter(None, map(shutil.which, names)), None)


@pytest.fixture(scope="module")
def node(start):
    wasm = program(NEEDED[".wasm"])
    found = [p for p in (wasm, program(NEEDED["mogrify"]), program(NEEDED["ffmpeg"])) if p and not p.startswith("/usr/")]
    paths = sorted({str(pathlib.Path(p).resolve().parent.parent) for p in found})
    etl = {"enable": True, "commands": True, "python": {PYTHON: sys.executable}, "paths": paths, "wasm": wasm or "", "workers": 2}
    if found:
        # Programs outside the system's directories.
        dirs = sorted({str(pathlib.Path(p).parent) for p in found})
        etl["images"] = [{"name": "local/command", "path": dirs, "stdio": True}]
    node = start("etl-guide", etl=etl)
    for name, body in {"texts/a.txt": TEXT.encode(), "shards/1.tar": shard(), "speech/one.flac": speech()}.items():
        bucket = name.split("/")[0]
        requests.post(f"{node.url}/v1/buckets/{bucket}", json={"action": "create-bck"}).raise_for_status()
        requests.put(f"{node.url}/s3/{name}", data=body).raise_for_status()
    return node


def shard():
    out, image = io.BytesIO(), io.BytesIO()
    Image.new("RGB", (640, 480), "red").save(image, "JPEG")
    with tarfile.open(fileobj=out, mode="w") as tar:
        for name, body in {"1.jpg": image.getvalue(), "1.txt": b"red"}.items():
            member = tarfile.TarInfo(name)
            member.size = len(body)
            tar.addfile(member, io.BytesIO(body))
    return out.getvalue()


def speech():
    out = io.BytesIO()
    soundfile.write(out, [i % 100 / 200 for i in range(RATE)], RATE, format="FLAC", subtype="PCM_16")
    return out.getvalue()


def run(node, directory, blocks):
    """Runs blocks in order, and returns what they print."""
    bin_ = directory / "bin"
    bin_.mkdir()
    (bin_ / "weir").symlink_to(os.path.abspath(binary()))
    (directory / "README.md").write_text(TEXT)
    env = {**os.environ, "WEIR_ENDPOINT": node.url, "PATH": f"{bin_}:{os.environ['PATH']}"}
    env |= {"GOCACHE": str(directory / "cache"), "GO111MODULE": "off", "GOTOOLCHAIN": "local"}
    printed = []
    for _, text in blocks:
        file = re.match(r"(?:#|//) (\S+\.\w+)\n", text)
        if file:
            (directory / file[1]).write_text(text)
            continue
        done = subprocess.run(["sh", "-ec", text], cwd=directory, env=env, capture_output=True, text=True)
        assert done.returncode == 0, f"{text}\n{done.stderr}{node.log()}"
        assert "success=False" not in done.stdout, done.stdout
        printed.append(done.stdout)
    return "".join(printed)


def images(node, bucket):
    body = requests.get(f"{node.url}/s3/{bucket}/1.tar").content
    with tarfile.open(fileobj=io.BytesIO(body)) as tar:
        assert tar.extractfile("1.txt").read() == b"red"
        return Image.open(io.BytesIO(tar.extractfile("1.jpg").read())).size


def samples(node, name):
    body = requests.get(f"{node.url}/s3/{name}").content
    assert body[:4] == b"RIFF"
    with wave.open(io.BytesIO(body)) as sound:
        assert sound.getframerate() == RATE
        return sound.getnframes()


CHECKS = {
    "Testing locally": lambda node, directory, printed: "stores objects" in printed,
    "Transforming objects and buckets": lambda node, directory, printed: "stores objects" in (directory / "a.txt").read_text(),
    "Python functions": lambda node, directory, printed: "stores objects" in (directory / "a.txt").read_text(),
}
FILE_CHECKS = {
    "etl_normalise.py": lambda node, directory, printed: printed == "weir stores objects\n",
    "etl_resize.py": lambda node, directory, printed: images(node, "shards-224") == (224, 224),
    "etl_resize.yaml": lambda node, directory, printed: images(node, "shards-small") == (224, 224),
    "etl_decode.py": lambda node, directory, printed: samples(node, "speech-wav/one.wav") == RATE,
    "etl_decode.yaml": lambda node, directory, printed: samples(node, "speech-pcm/one.wav") == RATE,
    "etl_words.go": lambda node, directory, printed: "stores objects" in (directory / "a.txt").read_text(),
}


def test_every_example_has_a_check():
    assert set(GUIDE) == set(CHECKS)
    assert {path.name for path in guide.EXAMPLES.glob("etl_*")} == set(FILE_CHECKS)


@pytest.mark.parametrize("heading", CHECKS)
def test_example(node, tmp_path, heading):
    blocks = GUIDE[heading]
    if heading == "Transforming objects and buckets":
        blocks = GUIDE["Testing locally"][:1] + blocks
    assert CHECKS[heading](node, tmp_path, run(node, tmp_path, blocks))


@pytest.mark.parametrize("name", FILE_CHECKS)
def test_file(node, tmp_path, name):
    shutil.copy(guide.EXAMPLES / name, tmp_path)
    commands = f"{sys.executable} {name}" if name.endswith(".py") else guide.commands_in(name)
    need(commands)
    assert FILE_CHECKS[name](node, tmp_path, run(node, tmp_path, [("sh", commands)]))


def need(commands):
    """Skips a test whose programs this host lacks."""
    for word, names in NEEDED.items():
        if word in commands and not program(names):
            pytest.skip(f"{' or '.join(names)} is not installed")
