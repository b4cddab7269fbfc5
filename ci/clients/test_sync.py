"""The commands that users of aws, rclone and mc reach for: sync, patterns, links, long listings, members of shards."""

import json
import os
import re
import subprocess
import tarfile

import pytest
import requests
from harness.node import binary

KEY = ("syncer", "a secret/with+signs")
FILES = {"a.jpg": b"A", "d/größe 1%.jpg": b"BB", "d/notes.txt": b"", ".git/config": b"C"}


@pytest.fixture(scope="module")
def node(start):
    """A node with credentials. Its origin is another node, which has the bucket `remote`."""
    origin = start("origin")
    assert requests.put(f"{origin.url}/remote", timeout=60).ok
    return start("sync", keys=[KEY], tokens=True, origins=[origin.url])


@pytest.fixture
def weir(node, tmp_path):
    """Runs a command in a directory that has FILES below `src`, and returns its output."""
    for name, content in FILES.items():
        (tmp_path / "src" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "src" / name).write_bytes(content)
        os.utime(tmp_path / "src" / name, (1e9, 1e9))
    variables = {"WEIR_ENDPOINT": node.url, "WEIR_TOKEN": node.token(), "AWS_ACCESS_KEY_ID": KEY[0], "AWS_SECRET_ACCESS_KEY": KEY[1]}

    def run(*words, status=0):
        done = subprocess.run([binary(), *words], cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stderr
        return done.stderr if status else done.stdout

    run("create", "--exists-ok", "ais://local")
    return run


def tree(path):
    return {str(file.relative_to(path)): file.read_bytes() for file in path.rglob("*") if file.is_file()}


@pytest.mark.parametrize("place", ["ais://local/tree", "s3://remote/tree/"])
def test_sync_copies_only_what_has_changed(weir, tmp_path, place):
    def sync(*words):
        done = json.loads(weir("sync", "--json", *words))
        return done["copied"], done["deleted"]

    weir("put", "src/a.jpg", place.rstrip("/") + "-beside")
    assert [sync("src", place), sync("src", place), sync(place, "out"), sync(place, "out")] == [(4, 0), (0, 0)] * 2
    assert tree(tmp_path / "out") == FILES and sync("out", place) == (0, 0)
    # The same size, and another time.
    (tmp_path / "src/a.jpg").write_bytes(b"Z")
    os.utime(tmp_path / "src/a.jpg", (4e9, 4e9))
    (tmp_path / "src/d/notes.txt").unlink()
    (tmp_path / "src/.git/config").unlink()
    keeps = ["--delete", "--exclude", ".git/*"]
    assert weir("sync", "src", place, "--dry-run", *keeps) == "copy a.jpg\ndelete d/notes.txt\n"
    assert sync("src", place, *keeps) == (1, 1)
    os.utime(tmp_path / "out/a.jpg", (1e9, 1e9))
    assert sync(place, "out", "--delete") == (1, 1)
    assert tree(tmp_path / "out") == {**tree(tmp_path / "src"), ".git/config": b"C"}
    assert weir("get", place.rstrip("/") + "-beside", "-") == "A"


def test_sync_deletes_nothing_on_a_doubt(weir, tmp_path):
    weir("sync", "src", "ais://local/doubt")
    (tmp_path / "empty").mkdir()
    assert "would delete everything" in weir("sync", "empty", "ais://local/doubt", "--delete", status=1)
    assert "would delete everything" in weir("sync", "ais://local/mistyped", "src", "--delete", status=1)
    (tmp_path / "src/a.jpg").unlink()
    (tmp_path / "src/a.jpg").symlink_to("unmounted")
    assert "does not exist" in weir("sync", "src", "ais://local/doubt", "--delete", status=1)
    assert len(weir("ls", "ais://local/doubt/").splitlines()) == len(FILES)
    weir("put", "src/.git/config", "ais://local/doubt/../escaped")
    assert "no place below a directory" in weir("sync", "ais://local/doubt", "out", status=1)
    assert not (tmp_path / "escaped").exists()


def test_patterns_and_long_listings(weir, tmp_path):
    for link in (".git/dangling", "dangling.tmp"):
        (tmp_path / "src" / link).symlink_to("nothing")
    weir("put", "-r", "src", "ais://local/some/", "--exclude", ".git/*", "--exclude", "*.tmp")
    weir("get", "-r", "--strip-prefix", "ais://local/some/", "out", "--include", "*.jpg")
    assert sorted(tree(tmp_path / "out")) == ["a.jpg", "d/größe 1%.jpg"]
    assert re.fullmatch(r"20\d\d-\d\d-\d\d \d\d:\d\d:\d\d +1 B  some/a.jpg\n", weir("ls", "-l", "ais://local/some/", "--exclude", "d/*"))
    assert "read 3 objects" in weir("get", "-r", "ais://local/some/", "/dev/null")
    assert "need -r" in weir("put", "src/a.jpg", "ais://local/", "--exclude", "*", status=2)


def test_members_of_shards(weir, tmp_path):
    with tarfile.open(tmp_path / "s.tgz", "w:gz") as shard:
        shard.add(tmp_path / "src/d", "d")
    weir("put", "s.tgz", "ais://local/shards/")
    assert "shards/s.tgz/d/größe 1%.jpg\n" in weir("ls", "--members", "ais://local/shards/")
    assert weir("get", "ais://local/shards/s.tgz/d/größe 1%.jpg", "-") == "BB"
    assert "s.tgz/none" in weir("get", "ais://local/shards/s.tgz/none", "-", status=1)
    (tmp_path / "cut.tgz").write_bytes((tmp_path / "s.tgz").read_bytes()[:-9])
    weir("put", "cut.tgz", "ais://local/shards/")
    assert re.search("without their members: 1;.*cut.tgz.*end early", weir("ls", "--members", "ais://local/shards/", status=1))


def test_links(weir):
    name = "ais://local/größe +?#.txt"
    assert requests.put(weir("presign", "--put", name).strip(), data=b"sent", timeout=60).ok
    link = weir("presign", name).strip()
    assert (requests.get(link, timeout=60).content, requests.put(link, timeout=60).status_code) == (b"sent", 403)
    assert "<html" in requests.get(weir("top", "--url").strip(), timeout=60).text
