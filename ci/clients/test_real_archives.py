"""Archives as the usual programs write them. Each member equals its file, or is refused by its cause."""

import io
import json
import os
import random
import shutil
import subprocess
import tarfile
import zipfile
import zlib

import pytest
from harness import data, shards
from harness.shards import Bucket, Refused
from harness.wire import once

FILES = {"a.txt": b"A", "empty": b"", "d/größe 1.cls": b"7\n", "d/" + "long" * 22: data.content(1, 300_000)}
LISTS_MEMBERS = 8
MAKERS = {
    **{f"{form}.tar": f"tar --format={form} -cf - ." for form in ("gnu", "oldgnu", "pax", "ustar", "v7")},
    "found.tar": "find . -type f | tar -T - -cf -",
    "bsd.tar": "bsdtar -cf - .",
    "bsd.tgz": "bsdtar -czf - .",
    "bsd.tar.zst": "bsdtar --zstd -cf - .",
    "bsd.zip": "bsdtar --format=zip -cf - .",
    "python.tar.gz": "python3 -m tarfile -c ../made.tar.gz . && cat ../made.tar.gz",
    "python.zip": "python3 -m zipfile -c ../made.zip * && cat ../made.zip",
    "zip.zip": "zip -qr - .",
    "7z.zip": "7z a -tzip ../7z.zip . >&2 && cat ../7z.zip",
    "7z.tar": "7z a -ttar ../7z.tar . >&2 && cat ../7z.tar",
    "pigz.tgz": "tar -cf - . | pigz -i -b 32",
    "lz4.tar.lz4": "tar -cf - . | lz4",
    "zstd.tar.zst": "tar -cf - . | zstd -q --long",
    "frames.tzst": "tar -cf - . | split -b 70000 --filter 'zstd -q'",
    "skippable.tar.zst": "tar -cf - . | pzstd -q",
    # The first bytes count if the name is wrong, or says nothing.
    "gzip.tar": "tar -czf - .",
    "zstd.tgz": "tar --zstd -cf - .",
    "plain.tgz": "tar -cf - .",
    "zip.tar": "zip -qr - .",
    "plain.zip": "tar -cf - .",
}


@pytest.fixture(scope="module", params=["cluster"] if data.SHORT else ["node", "cluster"])
def bucket(request):
    """At a cluster; the long form also asks a single node."""
    return Bucket(request.getfixturevalue(request.param).url, "real-archives").create()


@pytest.fixture
def make(tmp_path):
    """Runs a shell command in a directory with FILES, and returns its output."""
    if missing := [name for name in ("bsdtar", "7z", "pigz", "lz4", "zip", "zstd") if not shutil.which(name)]:
        pytest.skip(f"needs {', '.join(missing)}")
    (tmp_path / "files/d").mkdir(parents=True)
    for name, content in FILES.items():
        (tmp_path / "files" / name).write_bytes(content)
    options = {"cwd": tmp_path / "files", "env": {**os.environ, "LC_ALL": "C.UTF-8"}, "capture_output": True}
    return lambda command: subprocess.run(["bash", "-eo", "pipefail", "-c", command], check=True, **options).stdout


def listed(bucket, shard):
    page = json.loads(bucket.act("GET", "list", {"prefix": shard, "flags": str(LISTS_MEMBERS)}))
    return [entry["name"] for entry in page["entries"] if entry["name"].startswith(shard + "/")]


def tar(files, mode="w", **options):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode=mode, **options) as archive:
        for name, content in files:
            info = tarfile.TarInfo(name)
            info.size = len(content)
            archive.addfile(info, io.BytesIO(content))
    return out.getvalue()


def untar(content):
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        return [(member.name, archive.extractfile(member).read()) for member in archive if member.isfile()]


def sort(bucket, source, to, **fields):
    """Sorts one shard. Returns the warnings."""
    fields = {"input_extension": "", "algorithm": {"kind": "none"}, "output_format": to, **fields}
    job = bucket.sort(source, bucket, **fields)
    bucket.sorted(job)
    return " ".join(text for part in bucket.phases(job) for text in part.get("warnings") or [])


@pytest.mark.parametrize("shard", MAKERS)
def test_each_member_equals_its_file(bucket, make, shard):
    bucket.put(shard, make(MAKERS[shard]))
    assert sorted(bucket.get(shard, archpath=name) for name in listed(bucket, shard)) == sorted(FILES.values())
    for before in ("", "./"):
        items = [(shard, before + name) for name in FILES]
        assert [content for _, content in untar(bucket.batch(items).read())] == list(FILES.values())
    assert [content for _, content in untar(bucket.get(shard, archmode="wdskey", archregx="a"))] == [b"A"]


@pytest.mark.parametrize("shard, command, cause", [
    ("xz.tar", "tar -cJf - .", "it is xz"),
    ("a.tar.bz2", "tar -cjf - .", "it is bzip2"),
    ("seven.zip", "7z a ../a.7z . >&2 && cat ../a.7z", "it is 7z"),
    ("wide.tar.zst", "tar -cf - . | zstd -q --long=30", "window exceeds 128 MiB"),
    ("cut.tar.zst", "tar -cf - . | zstd -q | head -c -2", "end early"),
    ("lzma.zip", "7z a -tzip -mm=lzma ../a.zip . >&2 && cat ../a.zip", "another method than deflate"),
])
def test_a_refusal_names_its_cause(bucket, make, shard, command, cause):
    make("yes | head -c 9000 > text || true")
    bucket.put(shard, make(command))
    with pytest.raises(Refused, match=f"400.*{cause}"):
        bucket.get(shard, archpath="text")


def test_a_damaged_end_of_a_zip_never_shows_other_members(bucket, make):
    made = io.BytesIO()
    with zipfile.ZipFile(made, "w") as archive:
        archive.writestr("first", b"1")
        archive.writestr("inner.zip", make("zip -qr - a.txt"))
        archive.comment = b"a comment"
    whole = made.getvalue()
    bucket.put("comment.zip", whole[:-3])
    assert listed(bucket, "comment.zip") == ["comment.zip/first", "comment.zip/inner.zip"]
    # The end record states a directory that has only the second entry.
    end = whole.rindex(b"PK\5\6")
    bucket.put("short.zip", whole[: end + 12] + (46 + len("inner.zip")).to_bytes(4, "little") + whole[end + 16 :])
    with pytest.raises(Refused, match="400.*damaged archive"):
        bucket.get("short.zip", archpath="first")


def test_members_are_added_only_where_the_result_is_right(bucket, make):
    bucket.put("grows.tar.zst", make("tar --zstd -cf - ."))
    bucket.append("grows.tar.zst", "a.txt", b"new")
    grown = subprocess.run(["zstd", "-d"], input=bucket.get("grows.tar.zst"), capture_output=True, check=True).stdout
    assert untar(grown)[-1] == ("a.txt", b"new") and len(untar(grown)) == len(FILES) + 1
    assert bucket.get("grows.tar.zst", archpath="./a.txt") == b"new"
    for shard, content, cause in [
        ("named.tgz", make("tar -cf - ."), "is tar, which its name does not show"),
        ("script.zip", b"#!/bin/sh\n" + make("zip -qr - ."), "other bytes precede it"),
    ]:
        bucket.put(shard, content)
        with pytest.raises(Refused, match=f"400.*{cause}"):
            bucket.append(shard, "b", b"B")
        assert bucket.get(shard) == content


def test_names_that_are_not_utf8_are_listed_read_and_sorted(bucket):
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        archive.writestr("cafX", b"437")
        info, name = zipfile.ZipInfo("YY"), "да".encode()
        info.extra = b"up\x09\0\1" + zlib.crc32("да".encode("cp866")).to_bytes(4, "little") + name
        archive.writestr(info, b"extra")
    zipped = out.getvalue().replace(b"cafX", "café".encode("cp437")).replace(b"YY", "да".encode("cp866"))
    latin = tar([("café", b"1"), ("cafè", b"2")], format=tarfile.GNU_FORMAT, encoding="latin-1")
    for shard, content, expected in [
        ("names-0.zip", zipped, [("café", b"437"), ("да", b"extra")]),
        ("names-0.tar", latin, [("caf%E9", b"1"), ("caf%E8", b"2")]),
    ]:
        bucket.put(shard, content)
        got = {name.removeprefix(shard + "/"): bucket.get(shard, archpath=name) for name in listed(bucket, shard)}
        assert got == dict(expected)
        sort(bucket, shard.replace("0", "{0..0}"), "text-{0..0}.tar")
        assert untar(bucket.get("text-0.tar")) == expected


@pytest.mark.parametrize("sizes", [[1, 0], [0, 0, 0, 0], [9000, 1, 1, 1], [1, 1, 1, 9000]])
def test_a_sort_without_a_size_makes_the_shards_that_were_named(bucket, sizes):
    files, to = [(f"{number}.txt", bytes(size)) for number, size in enumerate(sizes)], f"filled-{sum(sizes)}-{sizes[0]}"
    bucket.put("sizes-0.tar", tar(files))
    sort(bucket, "sizes-{0..0}.tar", f"{to}-{{1..{len(sizes) - 1}}}.tar")
    made = [untar(bucket.get(f"{to}-{number}.tar")) for number in range(1, len(sizes))]
    assert all(made) and [file for shard in made for file in shard] == files


@pytest.mark.parametrize("shard, mode", [("mac-0.tar", "w"), ("mac-0.tar", "w:gz"), ("mac-0.tgz", "w")])
def test_a_sort_takes_files_of_macos_and_windows(bucket, shard, mode):
    samples = [("d/0.cls", "\ufeff9\r\n".encode()), ("d/1.cls", b"8")]
    bucket.put(shard, tar([("d/._0.cls", b"\0\5\26\7"), *samples, ("d/.DS_Store", b""), ("Thumbs.db", b"")], mode))
    bucket.put("map.json", "\ufeff".encode() + json.dumps({"mapped-%d.tar": ["d/"]}).encode())
    by_label = {"kind": "content", "extension": ".cls", "content_key_type": "int"}
    warnings = sort(bucket, shard.replace("0", "{0..0}"), "", algorithm=by_label, output_shard_size="1MiB",
                    output_extension=".tar", ekm_file=f"ais://{bucket.name}/map.json")
    assert untar(bucket.get("mapped-0.tar")) == samples[::-1]
    assert "d/._0.cls" in warnings and "2 more" in warnings


def unpacked_bytes(node):
    lines = once(node.port, "GET", "/metrics").body.decode().splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith("weir_unpacked_bytes_total"))


def test_a_batch_reads_a_compressed_shard_once(start):
    node = start("once")
    bucket, size = Bucket(node.url, "b").create(), 200_000
    files = {f"{number}.bin": data.content(number, size + number) for number in range(220)}
    bucket.put("s.tgz", tar(files.items(), "w:gz", compresslevel=0))
    bucket.get("s.tgz", archpath="0.bin")
    names = list(files)
    # All members exceed the memory of one pass. The others come in any order, one of them twice.
    for order in (names, [*random.Random(1).sample(names, 100), names[7], "absent", names[7]]):
        before = unpacked_bytes(node)
        got = [content for _, content in shards.members(bucket.batch([("s.tgz", name) for name in order]).read())]
        assert got == [files.get(name, b"") for name in order]
        assert 0 < unpacked_bytes(node) - before < 1.1 * len(files) * size


def test_single_members_in_order_read_a_compressed_shard_once(start):
    node = start("in-order", shards=1)
    bucket = Bucket(node.url, "b").create()
    for version in range(2):
        files = {f"{number}.bin": data.content(f"{version} {number}", [0, 700_000, 4000, 1][number % 4]) for number in range(100)}
        bucket.put("s.tgz", packed := tar(files.items(), "w:gz", compresslevel=0))
        bucket.get("s.tgz", archpath="0.bin")
        before = unpacked_bytes(node)
        # It skips members, goes back once, and leaves a paused stream to the next version.
        for name in *(name for name in files if "7" not in name), "2.bin":
            assert bucket.get("s.tgz", archpath=name) == files[name]
        assert unpacked_bytes(node) - before < 5 * len(packed)
