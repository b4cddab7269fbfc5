"""A directory that one host replaces while others read it from their caches, or work in it."""

import contextlib
import itertools
import os
import shutil
import subprocess

import pytest
from harness.data import MIB
from harness.losses import until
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


def start(line, cwd):
    return subprocess.Popen(["bash", "-c", line], cwd=cwd, stdin=-1, stdout=-1, stderr=-1, text=True)


@pytest.mark.parametrize("hosts, scheme, way, flags", [
    ("protected", "ais", "mv", ["--write"]), ("protected", "ais", "rm", ["--file-mode", "444"]), ("write-back", "s3", "mv", []),
], indirect=["hosts"])
def test_a_program_in_a_replaced_prefix_reaches_its_successor_by_path(writers, scheme, way, flags):
    one = writers[0]
    publish(one, way, "0")
    with one.site.mount(f"{scheme}://{one.bucket}/run", *flags) as mount, contextlib.ExitStack() as stack:
        lines = ["cat b && read go && cat b sub/c", f"cd sub && cat c && read go && cat {mount.dir}/b {mount.dir}/sub/c"]
        jobs = [stack.enter_context(start(line, mount.dir)) for line in lines]
        assert [job.stdout.read(1) for job in jobs] == ["0"] * 2
        publish(one, way, "1")
        assert [job.communicate("\n") for job in jobs] == [("11", "")] * 2


@pytest.mark.parametrize("hosts, way", [("protected", "mv"), ("protected", "rm")], indirect=["hosts"])
def test_a_writable_mount_tells_a_replaced_directory_before_any_change(writers, way):
    one, other = writers[:2]
    publish(one, way, "0")
    with start("cat b && read go && cat sub/c", other / "run") as job:
        assert job.stdout.read(1) == "0"
        publish(one, way, "1")
        assert "Stale file handle" in job.communicate("\n")[1]
    os.listdir(other / "run")
    publish(one, way, "2")
    # As rsync enters its destination.
    enter = "import os; os.stat('run'); os.fchdir(os.open('run', os.O_PATH)); print(open('b').read())"
    done = other.shell(f'python3 -c "{enter}"')
    assert (done.stdout, done.stderr) == ("2\n", "")


@pytest.mark.parametrize("hosts", ["protected"], indirect=True)
def test_find_does_not_climb_out_of_a_deep_tree_into_its_successor(writers):
    one, names = writers[0], ["1/2/3/4/5/6/7/file", "other"]
    for dir, name in itertools.product(["run", "tmp"], names):
        one.put(f"{dir}/{name}", b"")
    with one.site.mount(one.bucket, "--write") as mount:
        pause = r"-name file -exec sh -c 'echo; read go' \;"
        with start(f"find {mount / 'run'} {pause} -o -name other -delete", "/") as job:
            assert job.stdout.read(1)
            assert one.shell("mv run old && mv tmp run").returncode == 0
            assert "Stale file handle" in job.communicate("\n")[1] and job.returncode
    assert sorted(tree(one / "run")) == names


@pytest.mark.parametrize("hosts, scheme", [("protected", "ais"), ("write-back", "s3")], indirect=["hosts"])
def test_open_files_follow_a_renamed_prefix_which_is_not_shown_as_empty(writers, scheme):
    one = writers[0]
    publish(one, "mv", "0")
    uri = f"{scheme}://{one.bucket}/run"
    with one.site.mount(uri, "--write") as mount, one.site.mount(uri) as reader:
        assert tree(reader.dir) == tree(mount.dir)
        with open(mount / "b", "a") as log, open(mount / "sub/c", "w") as file:
            os.rename(one / "run", one / "old")
            assert [error(os.listdir, top.dir) for top in (mount, reader)] == ["ESTALE"] * 2
            files = publish(one, "mv", "1")
            assert tree(reader.dir) == tree(mount.dir) == files
            log.write("late"), file.write("late")
        assert [(one / "old" / name).read_text() for name in ("b", "sub/c")] == ["0late", "late"]
        assert tree(one / "run") == files
        os.unlink(mount / "b")


@pytest.mark.parametrize("hosts", ["protected"], indirect=True)
def test_a_file_that_leaves_the_reach_of_a_key_is_stored_aside(writers):
    one = writers[0]
    publish(one, "mv", "0")
    uri = f"ais://{one.bucket}/run/"
    one.site.add("confined", "--read", uri, "--write", uri)
    with one.site.mount(uri, "--write", user="confined") as mount:
        file = open(mount / "b", "w")
        os.rename(one / "run", one / "old")
        file.write("late")
        assert error(file.close) == "EACCES" and not (one / "run").exists()
        files = publish(one, "mv", "1")
        until("the file is stored aside", lambda: list((one / "run").glob("unsaved-*")))
        [aside] = mount.dir.glob("unsaved-*")
        assert aside.read_text() == "late"
        aside.unlink()
    assert tree(one / "run") == files and (one / "old/b").read_text() == "0"
