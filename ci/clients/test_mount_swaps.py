"""A directory that one host replaces while others read it from their caches, or work in it."""

import os
import shutil
import subprocess

import pytest
from harness.data import MIB
from harness.mount import error, needs_fuse
from test_mount_sharing import cluster, hosts  # noqa: F401
from test_mount_writes import site  # noqa: F401

pytestmark = needs_fuse


@pytest.fixture
def writers(hosts):  # noqa: F811
    return hosts


def publish(host, way, letter):
    """Returns the files. All versions have the same sizes, and one name of their own."""
    files = {"a": letter * MIB, "b": letter, "sub/c": letter, f"z-{letter}": letter}
    (host / "tmp/sub").mkdir(parents=True)
    for name, text in files.items():
        (host / "tmp" / name).write_text(text)
    if (host / "run").exists():
        os.rename(host / "run", host / letter) if way == "mv" else shutil.rmtree(host / "run")
    done = host.shell("mv tmp run" if way == "mv" else "mkdir run && mv tmp/* run")
    assert done.returncode == 0, done
    return files


def tree(top):
    return {str(path.relative_to(top)): path.read_text() for path in top.rglob("*") if path.is_file()}


@pytest.mark.parametrize("hosts, scheme, way, flags", [
    ("protected", "ais", "mv", []), ("protected", "ais", "rm", ["--file-mode", "444"]), ("remote", "s3", "rm", []),
    ("write-back", "s3", "mv", []),
], indirect=["hosts"])
def test_a_read_only_mount_never_mixes_two_directories(writers, scheme, way, flags, tmp_path):
    one = writers[0]
    files, uri = publish(one, way, "0"), f"{scheme}://{one.bucket}"
    with one.site.mount(uri, *flags, beside=one.site.nodes[0]) as mount, one.site.mount(f"{uri}/run") as prefix:
        for letter, reader in ("1", "cat"), ("2", "cp"):
            # The third read comes from the page cache.
            for top in [mount / "run", prefix.dir] * 3:
                assert (top / "b").read_text() == files["b"]
            files = publish(one, way, letter)
            for top in mount / "run", prefix.dir:
                if reader == "cat":
                    assert subprocess.check_output(["cat", top / "b", top / "sub/c"], text=True) == 2 * letter
                else:
                    subprocess.run(["cp", "-r", top, tmp_path], check=True)
                    assert tree(tmp_path / top.name) == files
        for letter, line in ("3", "tar -C run --sort=name -c ."), ("4", "cd run/sub && cat ../z-3 && read go && cat ../b"):
            with subprocess.Popen(line, shell=True, cwd=mount.dir, stdin=-1, stdout=-1, stderr=-1) as job:
                assert job.stdout.read(1)
                files = publish(one, way, letter)
                assert b"Stale file handle" in job.communicate(b"\n")[1] and job.returncode
            assert tree(mount / "run") == files


@pytest.mark.parametrize("hosts, remover, maker", [("protected", "mount", "s3"), ("remote", "mount", "s3"), ("remote", "mount", "mount"),
                                                   ("remote", "s3", "mount")], indirect=["hosts"])
def test_a_removal_is_noticed_without_the_new_marker(writers, remover, maker):
    one, two = writers
    one.put("run/a", b"old")
    held = os.open(two / "run", os.O_RDONLY)
    try:
        shutil.rmtree(one / "run") if remover == "mount" else one.s3.delete_object(Bucket=one.bucket, Key="run/a")
        if maker == "mount":
            (one / "run").mkdir()
            one.site.weir("evict", "-r", f"s3://{one.bucket}/run")
        one.put("run/a", b"new")
        assert error(lambda: os.close(os.open("a", os.O_WRONLY | os.O_TRUNC, dir_fd=held))) == "ESTALE"
    finally:
        os.close(held)
    assert (two / "run/a").read_bytes() == b"new"
