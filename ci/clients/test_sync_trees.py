"""`weir sync` beside rclone, on seeded random trees. docs/reference/commands.md states each difference that the test allows."""

import json
import os
import random
import shutil
import subprocess

import pytest
from harness import data
from harness.node import binary
from harness.wire import once

PARTS = ["a", "b", "results", "x.pt"]
# Each has the same meaning in both programs.
FILTERS = [None, "results/", "/results/**", "*.bin", "*.{txt,bin}", "/a/"]
SEEDS = range(4 if data.SHORT else 40)


@pytest.fixture(scope="module")
def origin_node(start):
    node = start("origin")
    assert once(node.port, "PUT", "/remote", b"").status == 200
    return node


@pytest.fixture(scope="module")
def node(start, origin_node):
    node = start("sync", origins=[origin_node.url])
    weir(node, "create", "ais://local")
    weir(node, "cache", "set", "s3://remote", "--metadata-ttl", "1h")
    return node


def weir(node, *words, status=0):
    done = subprocess.run([binary(), *map(str, words), "--endpoint", node.url], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == status, done.stderr
    return done


def tree(path):
    files = (os.path.join(folder, name) for folder, _, names in os.walk(path) for name in names)
    return {os.path.relpath(file, path): open(file, "rb").read() for file in files if os.path.isfile(file) and not os.path.islink(file)}


def clear(root, name):
    """Makes room for a file, and returns its path."""
    path = root / name
    for other in [*reversed(path.parents), path]:
        if root in other.parents and (other.is_symlink() or other.is_file()):
            other.unlink()
    shutil.rmtree(path, ignore_errors=True)
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


def change(root, chance):
    """Files come, go, become directories, and change to bytes of the same size with an older or a newer time."""
    for _ in range(8):
        path = clear(root, "/".join([*chance.choices(PARTS, k=chance.randint(0, 2)), chance.choice([*PARTS, "größe 1%.bin"])]))
        if chance.random() < 0.8:
            path.write_bytes(chance.randbytes(4))
            os.utime(path, (chance.uniform(1e9, 2e9),) * 2)
    (root / "stays").write_bytes(b"")


def rclone(source, dest, pattern):
    # rclone replaces no directory by a file, and no file by a directory, unless it deletes first.
    words = ["rclone", "sync", "--config", "/dev/null", "--delete-before", "--checksum", source, dest]
    words += ["--exclude", pattern] if pattern else []
    return subprocess.run([*words, "--retries", "1"], capture_output=True, timeout=120, check=False).returncode == 0


@pytest.mark.skipif(not shutil.which("rclone"), reason="rclone is not installed")
@pytest.mark.parametrize("seed", SEEDS)
def test_a_tree_arrives_as_with_rclone(node, tmp_path, seed):
    chance, place = random.Random(seed), f"ais://local/{seed}/"
    source, ours, theirs, outside = (tmp_path / name for name in ("source", "ours", "theirs", "outside"))
    for folder in (source, ours, theirs, outside):
        folder.mkdir()
    (outside / "only copy").write_bytes(b"outside")
    compared = 0
    for _ in range(6):
        change(source, chance)
        weir(node, "sync", source, place, "--delete")
        assert json.loads(weir(node, "sync", source, place, "--delete", "--json").stdout)["copied"] == 0
        assert json.loads(weir(node, "sync", place, source, "--json").stdout)["copied"] == 0
        pattern = chance.choice(FILTERS)
        subprocess.run(["find", theirs, "-mindepth", "1", "-delete"], check=True)
        for name, content in tree(ours).items():
            clear(theirs, name).write_bytes(content)
        if not rclone(source, theirs, pattern):
            # An excluded file is in the way.
            continue
        # A link or a FIFO with the name of an object is replaced.
        wanted = sorted(name for name, content in tree(theirs).items() if tree(source).get(name) == content and name in tree(ours))
        for name in chance.sample(wanted, min(len(wanted), 2)) if not pattern else []:
            path = clear(ours, name)
            path.symlink_to(outside / "only copy") if chance.random() < 0.5 else os.mkfifo(path)
        weir(node, "sync", place, ours, "--delete", *(["--exclude", pattern] if pattern else []))
        assert tree(ours) == tree(theirs), pattern
        assert tree(outside) == {"only copy": b"outside"}
        compared += 1
    assert compared


def test_a_link_to_a_directory_is_not_followed_and_stops_no_other_file(node, tmp_path):
    for name in ("linked/sub/notes", "linked/other"):
        once(node.port, "PUT", f"/local/{name}", b"new")
    for name in ("dest/surplus", "outside/notes"):
        clear(tmp_path, name).write_bytes(b"old")
    (tmp_path / "dest/sub").symlink_to(tmp_path / "outside")
    said = weir(node, "sync", "ais://local/linked", tmp_path / "dest", "--delete", status=1).stderr
    assert "sub is a link" in said and "not deleted, because of the failures: 1, such as surplus" in said
    assert tree(tmp_path) == {"dest/surplus": b"old", "dest/other": b"new", "outside/notes": b"old"}


def test_only_the_origin_says_what_it_has(node, origin_node, tmp_path):
    once(origin_node.port, "PUT", "/remote/a", b"a")
    weir(node, "ls", "s3://remote")
    once(origin_node.port, "PUT", "/remote/b", b"b")
    for name in ("b", "gone/c"):
        clear(tmp_path, name).write_bytes(b"b")
    weir(node, "sync", "s3://remote", tmp_path, "--delete")
    assert sorted(os.listdir(tmp_path)) == ["a", "b"]
    once(origin_node.port, "DELETE", "/remote/a")
    weir(node, "sync", tmp_path, "s3://remote")
    assert once(origin_node.port, "GET", "/remote/a").body == b"a"


def test_a_call_that_cannot_mean_what_it_says_is_refused(node, tmp_path):
    once(node.port, "PUT", "/local/single", b"x")
    assert "weir get" in weir(node, "sync", "ais://local/single", tmp_path, status=1).stderr
    assert "has no objects" in weir(node, "sync", "ais://local/mistyped", tmp_path).stderr
    assert "'./results/*'" in weir(node, "sync", "ais://local", tmp_path, "--exclude", tmp_path / "results/*", status=2).stderr


def test_no_link_leads_to_another_bucket(node, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    weir(node, "ls", "s3://remote")
    weir(node, "create", "ais://alias", "-p", "backend_bck=s3://remote")
    for bucket, cause in [("ais://#team/local", "no namespaces"), ("s3://local", "local is ais://local"),
                          ("ais://remote", "remote is s3://remote"), ("s3://alias", "alias is s3://remote")]:
        assert cause in weir(node, "presign", f"{bucket}/x", status=1).stderr
    for bucket in ("ais://local", "s3://remote", "ais://alias", "ais://later"):
        assert f"/s3/{bucket.split('//')[1]}/x?" in weir(node, "presign", f"{bucket}/x").stdout


def test_a_renamed_bucket_keeps_the_times_of_its_objects(node):
    weir(node, "create", "ais://before")
    once(node.port, "PUT", "/before/x", b"x")
    before = once(node.port, "HEAD", "/v1/objects/before/x").header("ais-atime")
    weir(node, "mv", "ais://before", "ais://after")
    assert before and once(node.port, "HEAD", "/v1/objects/after/x").header("ais-atime") == before
