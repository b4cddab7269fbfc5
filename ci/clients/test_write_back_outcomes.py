"""Changes that MinIO refuses, that an operator discards, and whose disks go missing or fill up."""

import json
import os
import subprocess

import pytest
from harness import data, repeats
from harness.gate import DENIED, QUICK_ORIGIN
from harness.losses import until
from harness.minio import direct
from harness.mount import needs_fuse
from harness.node import ORIGIN_KEYS, binary, weir
from harness.wire import once
from test_write_back import NUMBERS, Rule, refusal, world  # noqa: F401


@pytest.fixture
def rule(request):
    return Rule(request.getfixturevalue("world"))


def test_the_writer_gets_the_refusal_of_an_unusual_key_or_header(rule):
    for key in ("a//b", "./a", "k" * 300):
        assert refusal(rule.s3.put_object, **rule.at(key), Body=b"x"), key
    for more in ({"StorageClass": "STANDARD_IA"}, {"ObjectLockLegalHoldStatus": "ON"}, {"Metadata": {"m": "x" * 2040}}):
        assert refusal(rule.s3.put_object, **rule.at("a"), Body=b"x", **more), more
    for length in (247, 255):
        assert refusal(rule.s3.put_object, **rule.at("k" * length + "/")), length
    assert refusal(rule.s3.put_object, **rule.at("a"), Body=b"abc", Metadata={"snowball-auto-extract": "true"})
    assert refusal(rule.s3.create_multipart_upload, **rule.at("a"), StorageClass="STANDARD_IA")
    rule.put("tab\tand\nline")
    assert list(rule.objects(rule.direct)) == ["tab\tand\nline"] and "nothing is pending" in rule.flush()


def refused_move(rule):
    rule.direct.put_object(**rule.at("source"), Body=b"safe")
    rule.put("moved", DENIED)
    rule.s3.delete_object(**rule.at("source"))
    rule.put("moved.index")
    advice = rule.site.run("flush", rule.uri).stderr
    assert "overwrite or delete" in advice and "deletion of its source" in advice


@pytest.mark.parametrize("repair, order", [("put_object", ["moved", "source", "moved.index"]),
                                           ("delete_object", ["moved.index", "moved", "source"])])
def test_a_writer_repairs_a_refusal_even_in_a_full_rule(rule, repair, order):
    rule.site.weir("cache", "set", rule.uri, "--max-pending-changes", "3")
    refused_move(rule)
    begun = len(rule.gate.changes)
    getattr(rule.s3, repair)(**rule.at("moved"))
    rule.flush()
    assert [name.split("/")[1] for _, name in rule.gate.changes if "write-test" not in name] == order
    # An object would show in listings, and stay if the node died before it was deleted.
    assert {method for method, name in rule.gate.changes[begun:] if "write-test" in name} == {"DELETE"}
    assert "write-test" not in str(rule.direct.list_multipart_uploads(Bucket=rule.at("")["Bucket"]).get("Uploads"))
    assert rule.objects(rule.direct) == {"moved.index": b"x"} | ({"moved": b""} if repair == "put_object" else {})


@pytest.mark.parametrize("keeps", [True, False])
def test_a_discard_shows_its_changes_and_holds_the_deletion_behind_them(rule, keeps):
    refused_move(rule)
    shown = rule.site.run("flush", f"{rule.uri}moved*", "--discard").stderr
    assert f"drop PUT {rule.uri}moved.index" in shown and f"hold DELETE {rule.uri}source" in shown and "only copy" in shown
    assert "moved.index" not in rule.site.weir("flush", f"{rule.uri}moved", "--discard", *["--exact"] * keeps, "--force")
    assert f"`weir flush {rule.uri} --resume`" in rule.site.run("flush", f"{rule.uri}other/", "--resume").stderr
    assert "whole rule" in rule.site.run("flush", f"{rule.uri}sour", "--resume").stderr
    assert "--resume" in rule.site.run("flush", rule.uri).stderr and list(rule.objects(rule.direct)) == ["source"]
    rule.site.weir("flush", *([f"{rule.uri}source", "--discard", "--force"] if keeps else [f"{rule.uri}source", "--resume"]))
    rule.flush()
    assert rule.objects() == rule.objects(rule.direct) == {"moved.index": b"x"} | ({"source": b"safe"} if keeps else {})


def test_a_flush_counts_no_discarded_change_and_names_the_rule_of_its_figures(rule):
    with rule.gate.closed():
        rule.put("kept")
        rule.put("dropped")
        rule.site.weir("flush", f"{rule.uri}dropped", "--discard", "--force")
        failed = rule.site.run("flush", rule.uri, "--timeout", "0").stderr
        assert "lacks 1 of" in failed
    assert "other/" not in rule.site.weir("flush", f"{rule.uri}other/")


@needs_fuse
@pytest.mark.parametrize("saves_again", [False, True])
def test_an_exclusive_file_of_a_mount_never_replaces_a_direct_write(rule, saves_again):
    with rule.gate.closed(), rule.site.mount(rule.uri, "--write") as mount:
        for name in ("free", "taken"):
            with open(mount.dir / name, "xb") as file:
                file.write(b"mine")
        rule.direct.put_object(**rule.at("taken"), Body=b"hers")
        if saves_again:
            (mount.dir / "taken").write_bytes(b"mine again")
    assert "another writer" in rule.site.run("flush", rule.uri).stderr
    assert rule.objects(rule.direct) == {"free": b"mine", "taken": b"hers"}
    rule.flush("--discard", "--force")


@needs_fuse
@pytest.mark.parametrize("change, theirs, stays", [("append", b"hers", True), ("rename", b"hers", True),
                                                   ("append", b"mine", False), ("rename", b"mine", False)])
def test_a_mounts_change_of_a_pending_file_never_replaces_a_direct_write(rule, change, theirs, stays):
    with rule.gate.closed(), rule.site.mount(rule.uri, "--write") as mount:
        (mount.dir / "file").write_bytes(b"mine")
        rule.put("barrier", DENIED)
        if change == "rename":
            (mount.dir / "file").rename(mount.dir / "moved")
        else:
            with open(mount.dir / "file", "ab") as file:
                file.write(b"!")
    assert "barrier" in rule.site.run("flush", rule.uri).stderr
    # An upload in parts gives the same bytes another ETag, as an origin does that encrypts.
    upload = rule.at("file") | {"UploadId": rule.direct.create_multipart_upload(**rule.at("file"))["UploadId"]}
    part = {"PartNumber": 1, "ETag": rule.direct.upload_part(**upload, PartNumber=1, Body=theirs)["ETag"]}
    rule.direct.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    rule.put("barrier")
    assert (rule.site.run("flush", rule.uri).returncode != 0) == (stays and change == "append")
    assert rule.objects(rule.direct).get("file") == (theirs if stays else {"append": b"mine!"}.get(change))
    rule.flush("--discard", "--force")


@needs_fuse
def test_a_mount_repairs_a_refused_file_in_place(rule):
    with rule.site.mount(rule.uri, "--write") as mount:
        (mount.dir / "file").write_bytes(DENIED)
        with open(mount.dir / "file", "r+b") as file:
            file.write(b"!")
    rule.flush()
    assert rule.objects(rule.direct) == {"file": b"!" + DENIED[1:]}


class Host:
    """A single node with write-back for `run/` in a new bucket."""

    def __init__(self, request, **options):
        (_, self.gate, self.origin), self.bucket = request.getfixturevalue("world"), f"host{next(NUMBERS)}"
        self.origin.create_bucket(Bucket=self.bucket)
        start = request.getfixturevalue("start")
        self.node = start(self.bucket, origins=[self.gate.url], environment=ORIGIN_KEYS | QUICK_ORIGIN, **options)
        self.uri = f"s3://{self.bucket}/run/"
        weir(self.node.url, "cache", "set", self.uri, "--write-back")
        repeats.expect(repeats.During.KILL)

    def ask(self, method, key, body=None):
        return once(self.node.port, method, f"/s3/{self.bucket}/{key}", body)

    def save(self, step):
        assert [self.ask("PUT", f"run/{number}", step).status for number in range(12)] == [200] * 12

    def saved(self):
        return {self.origin.get_object(Bucket=self.bucket, Key=f"run/{number}")["Body"].read() for number in range(12)}

    def flush(self, *more):
        return subprocess.run([binary(), "flush", self.uri, *more, "--endpoint", self.node.url], capture_output=True, text=True)

    def unmount(self, disks):
        """Step 2 is pending when the node restarts without these disks."""
        self.save(b"step 1")
        assert self.flush().returncode == 0
        with self.gate.closed():
            self.save(b"step 2")
            self.node.stop()
        assert "stopping with 12 changes" in self.node.log()
        for disk in disks:
            disk.rename(f"{disk}.away")
        self.node.start()

    def mount(self, disks):
        for disk in disks:
            os.rename(f"{disk}.away", disk)
            weir(self.node.url, "mountpath", "enable", disk)
        until("no job runs", lambda: once(self.node.port, "GET", "/v1/cluster?what=running_all", b"{}").body.strip() in (b"[]", b"null"))


@pytest.mark.parametrize("disks, gone", [(2, 1), (3, 2)])
def test_a_returning_disk_brings_no_older_change_back(request, disks, gone):
    host = Host(request, mountpaths=disks)
    host.unmount(host.node.mountpaths[:gone])
    if gone == 1:
        assert host.flush().returncode == 0 and host.saved() == {b"step 2"}
    else:
        assert "--accept-loss" in host.flush().stderr and host.ask("GET", "run/0").status == 503
        assert host.flush("--accept-loss", "--resume").returncode == 0
    host.save(b"step 3")
    assert host.flush().returncode == 0
    host.mount(host.node.mountpaths[:gone])
    assert host.flush().returncode == 0 and host.saved() == {b"step 3"}


def test_a_possible_loss_holds_later_changes_while_the_disks_come_back(request):
    host = Host(request, mountpaths=3)
    host.unmount(host.node.mountpaths[:2])
    assert "may be lost" in host.flush().stderr
    assert host.ask("PUT", "run/later", b"x").status == 200 and host.ask("GET", "run/later").body == b"x"
    host.mount(host.node.mountpaths[:2])
    assert host.saved() == {b"step 1"} and host.origin.list_objects_v2(Bucket=host.bucket)["KeyCount"] == 12
    assert "may be newer" in host.flush("--accept-loss").stderr and host.saved() == {b"step 1"}
    assert host.flush("--resume").returncode == 0 and host.saved() == {b"step 2"}


DAMAGES = {
    "truncated": lambda path: os.truncate(path, 1000),
    "bad record": lambda path: [os.setxattr(path, name, b"junk") for name in os.listxattr(path)],
    "no record": lambda path: [os.removexattr(path, name) for name in os.listxattr(path)],
}


@pytest.mark.parametrize("damage, disks, hit", [("truncated", 1, 1), ("truncated", 2, 1), *((kind, 2, 2) for kind in DAMAGES)])
def test_a_change_without_a_readable_copy_is_a_possible_loss(request, damage, disks, hit):
    host, body = Host(request, mountpaths=disks), data.content("", 2 * data.MIB)
    host.origin.put_object(Bucket=host.bucket, Key="run/old", Body=b"safe")
    with host.gate.closed():
        assert [host.ask("PUT", "run/new", body).status, host.ask("DELETE", "run/old").status] == [200, 204]
        host.node.kill9()
    for disk in host.node.mountpaths[:hit]:
        [file] = [path for path in disk.rglob("*") if "weir-pending" in str(path) and path.stat().st_size >= len(body)]
        DAMAGES[damage](file)
    host.node.start()
    if hit < disks:
        assert host.flush().returncode == 0 and host.origin.get_object(Bucket=host.bucket, Key="run/new")["Body"].read() == body
        return
    assert "may be lost" in host.flush().stderr and host.ask("GET", "run/new").status == 503
    for action in ("accept_loss", "resume"):
        order = {"bucket": f"s3://{host.bucket}", "prefix": "run/other/", "action": action}
        assert b"whole rule" in once(host.node.port, "POST", "/v1/cache/pending", json.dumps(order).encode()).body
    assert "nothing is confirmed" in host.flush("--resume").stderr
    assert "run/old stays" in host.flush("--accept-loss").stderr
    assert host.origin.get_object(Bucket=host.bucket, Key="run/old")["Body"].read() == b"safe"
    assert host.flush("--resume").returncode == 0
    host.node.stop()
    host.node.start()
    assert host.flush().returncode == 0


def test_a_discard_accepts_no_loss_that_its_preview_did_not_show(request):
    host = Host(request, mountpaths=3)
    host.unmount(host.node.mountpaths[:2])
    assert "may be lost" in host.flush().stderr
    order = {"bucket": f"s3://{host.bucket}", "prefix": "run/", "action": "discard", "accepts_loss": False}
    assert once(host.node.port, "POST", "/v1/cache/pending", json.dumps(order).encode()).status == 200
    assert "may be lost" in host.flush().stderr
    host.save(b"step 3")
    assert host.flush("--accept-loss").returncode == 0 and host.saved() == {b"step 3"}


def test_rules_of_one_bucket_accept_their_loss_together(request):
    host = Host(request, mountpaths=3)
    weir(host.node.url, "cache", "set", f"s3://{host.bucket}/other/", "--write-back")
    host.unmount(host.node.mountpaths[:2])
    assert "may be lost" in host.flush().stderr
    assert "share this loss" in host.flush("--accept-loss").stderr
    host.mount(host.node.mountpaths[:2])
    weir(host.node.url, "flush", f"s3://{host.bucket}", "--accept-loss", "--resume")
    assert host.saved() == {b"step 2"}


@pytest.mark.skipif(os.getuid() != 0, reason="mounting a small disk needs root")
def test_pending_data_never_fills_a_small_disk(request, tmp_path):
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=200m", "tmpfs", tmp_path], check=True)
    request.addfinalizer(lambda: subprocess.run(["umount", "--lazy", tmp_path], check=True))
    host = Host(request, mountpaths=0, mountpath_dirs=[tmp_path])
    s3, at, part = direct(host.node.url), {"Bucket": host.bucket, "Key": "run/large"}, data.content("", 11 * data.MIB + 1)
    upload = at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    parts = [{"PartNumber": n, "ETag": s3.upload_part(**upload, PartNumber=n, Body=part)["ETag"]} for n in range(1, 11)]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert host.origin.get_object(**at)["Body"].read() == part * 10
    for job in range(10):
        weir(host.node.url, "cache", "set", f"s3://{host.bucket}/{job}/", "--write-back")
    with host.gate.closed():
        answers = [host.ask("PUT", f"{job}/model", part) for job in range(5)]
        assert [answer.status for answer in answers] == [200] * 4 + [503] and b"all rules together" in answers[-1].body
