"""Each feature through each interface, beside the tool that a user would take instead."""

import io
import json
import os
import tarfile
from collections.abc import Callable, Iterator
from typing import Any

import feature_steps as step
import torch.utils.data
import weir
import weir.torch
from feature_site import BUCKET, Case, Row, Shape
from feature_steps import KIB, MIB, Files, consumable, create, flat, large, mounted, packed, photos, remote, tree, ttl, warm

SYNC, WRITABLE = "; sync -f {out}", mounted("--write")
# A writable mount waits for the origin at each `close`, and rclone does not.
WRITABLE_AIM = 3
UPPER = "def transform(data, path, args):\n    return data.upper()\n"


def get(case: Case, key: str) -> bytes:
    return bytes(case.store.get(key).bytes())


def put(case: Case, name: str) -> None:
    case.store.put(f"{case.new}/{name}", (case.dir / name).read_bytes(), use_multipart=False)


def get_all(case: Case) -> list[bytes]:
    return step.each(lambda key: get(case, key), case.keys())


def walk(case: Case, prefix: str) -> list[Any]:
    level = case.store.list_with_delimiter(prefix)
    return [*level["objects"], *(entry for below in level["common_prefixes"] for entry in walk(case, below))]


S3 = [
    Row("S3: list", flat, 5000, [remote], lambda c: [row for page in c.store.list(c.prefix, chunk_size=1000) for row in page], None,
        step.counted),
    Row("S3: walk a tree", tree, 300, [remote], lambda c: walk(c, c.prefix), None, step.counted),
    Row("S3: HEAD, in turn", flat, 30, [remote], lambda c: [c.store.head(key) for key in c.keys()], None, step.counted),
    Row("S3: GET, in turn", flat, 30, [remote], lambda c: [get(c, key) for key in c.keys()], None, step.returned),
    Row("S3: GET, 32 at once", flat, 1000, [remote], get_all, None, step.returned),
    Row("S3: GET again, revalidated", photos, 1000, [remote, warm], get_all, None, step.returned),
    Row("S3: GET again, with a TTL", photos, 1000, [remote, ttl, warm], get_all, None, step.returned, 0.5),
    Row("S3: GET, large", large, 250, [remote], lambda c: get(c, c.keys()[0]), None, step.printed),
    Row("S3: PUT, in turn", flat, 30, [], lambda c: [put(c, name) for name in c.names], None, step.stored),
    Row("S3: PUT, 32 at once", flat, 1000, [], lambda c: step.each(lambda name: put(c, name), c.names), None, step.stored),
    Row("S3: multipart upload", large, 250, [step.boto], lambda c: c.client.upload_file(c.dir / c.first, BUCKET, f"{c.new}/{c.first}"),
        None, step.stored),
    Row("S3: copy, in turn", flat, 30, [remote], lambda c: [c.store.copy(key, f"{c.new}/{key}") for key in c.keys()], None, step.stored),
    Row("S3: copy in parts", large, 250, [remote, step.boto],
        lambda c: c.client.copy({"Bucket": BUCKET, "Key": c.keys()[0]}, BUCKET, f"{c.new}/{c.first}"), None, step.stored),
    Row("S3: DeleteObjects", flat, 1000, [consumable], lambda c: c.store.delete(c.keys()), None, step.gone),
]


def put_tree(name: str, shape: Shape, count: int) -> Row:
    return Row(name, shape, count, [], "weir put -r {dir} s3://{dst}/", "s5cmd cp {dir}/ s3://{dst}/", step.stored)


def get_tree(name: str, shape: Shape, count: int) -> Row:
    return Row(name, shape, count, [remote], "weir get -r s3://{src}/ {out}/", "s5cmd cp 's3://{src}/*' {out}/", step.saved)


COMMANDS = [
    put_tree("weir put -r", tree, 1000),
    put_tree("weir put, large", large, 250),
    get_tree("weir get -r", tree, 1000),
    get_tree("weir get, large", large, 250),
    Row("weir cp -r", tree, 1000, [remote], "weir cp -r s3://{src}/ s3://{dst}/", "s5cmd cp 's3://{src}/*' s3://{dst}/", step.stored),
    Row("weir cp -r, to another bucket", tree, 1000, [step.elsewhere], "weir cp -r --all s3://{src}/ s3://{dst}/",
        "s5cmd cp 's3://{src}/*' s3://{dst}/", step.stored),
    Row("weir mv, large", large, 250, [consumable], "weir mv s3://{src}/{first} s3://{dst}/", "s5cmd mv s3://{src}/{first} s3://{dst}/",
        step.moved),
    Row("weir rm -r", tree, 1000, [consumable], "weir rm -r s3://{src}/", "s5cmd rm 's3://{src}/*'", step.gone),
    Row("weir ls", flat, 5000, [remote], "weir ls s3://{src}/", "s5cmd ls s3://{src}/", step.counted),
    Row("weir sync, nothing to do", tree, 1000, [remote, warm], "weir sync s3://{src}/ {out}", "s5cmd sync 's3://{src}/*' {out}/",
        step.saved),
    Row("weir prefetch", tree, 1000, [remote], "weir prefetch -r s3://{src}/", "s5cmd cp 's3://{src}/*' {out}/", step.cached),
    Row("weir download", flat, 1000, [step.public, create],
        "weir download --allow-private '{origin}/{src}/{{000000..'$(basename {last} .bin)'}}.bin' ais://{new}/",
        "curl -sf --parallel --parallel-immediate --output-dir {out} -O '{origin}/{src}/[000000-'$(basename {last} .bin)'].bin'" + SYNC,
        step.in_bucket),
]

RUN = "AWS_ENDPOINT_URL={origin} env -u WEIR_ENDPOINT -u S3_ENDPOINT_URL -u HF_ENDPOINT weir run --disk {out} -- true"
SNAPSHOT = "{python} -m huggingface_hub.cli.hf download --quiet --cache-dir {out} team/{new}"
OTHERS = [
    Row("weir run: start and end", flat, 1, [], RUN, "true", lambda *_: True, None),
    Row("Hub: snapshot", photos, 100, [step.on_hub], SNAPSHOT, None, step.saved),
    Row("Hub: snapshot again", photos, 100, [step.on_hub, warm, "rm -r {out}/*"], SNAPSHOT, None, step.saved),
]


def read_at_random(case: Case) -> list[bytes]:
    with open(case.mnt / case.keys()[0], "rb", buffering=0) as file:
        return [os.pread(file.fileno(), 4 * KIB, at) for at in step.offsets(case)]


MOUNT = [
    Row("mount: ls -l", flat, 5000, [remote, mounted()], "ls -l {mnt}/{prefix} | grep ^-", None, step.counted),
    Row("mount: find", tree, 500, [remote, mounted()], "find {mnt}/{prefix} -type f", None, step.counted),
    Row("mount: cat", flat, 50, [remote, mounted()], "cat {mnt}/{prefix}/*", None, step.printed),
    Row("mount: cat again", flat, 50, [remote, ttl, mounted(), warm], "cat {mnt}/{prefix}/*", None, step.printed),
    Row("mount: read, large", large, 250, [remote, mounted()], "cp {mnt}/{prefix}/{first} {out}/", None, step.saved),
    Row("mount: random 4 KiB", large, 100, [remote, mounted()], read_at_random, None, step.sampled),
    *(Row(f"writable mount: {name}", shape, count, [*before, WRITABLE], command, None, check, WRITABLE_AIM)
      for name, shape, count, before, command, check in [
        ("ls -l", flat, 1000, [remote], "ls -l {mnt}/{prefix} | grep ^-", step.counted),
        ("find", tree, 300, [remote], "find {mnt}/{prefix} -type f", step.counted),
        ("cp -r", tree, 100, [], "cp -r {dir} {mnt}/{new}", step.stored),
        ("tar x", tree, 100, [], "mkdir {mnt}/{new}; tar c -C {dir} . | tar x -C {mnt}/{new}", step.stored),
        ("rm -r", tree, 100, [consumable], "rm -r {mnt}/{prefix}", step.gone),
        ("write, large", large, 250, [], "mkdir {mnt}/{new}; cp {dir}/{first} {mnt}/{new}/", step.stored),
        ("mv, large", large, 250, [consumable], "mkdir {mnt}/{new}; mv {mnt}/{prefix}/{first} {mnt}/{new}/", step.moved),
        ("mv, directory", tree, 200, [consumable], "mv {mnt}/{prefix} {mnt}/{new}", step.moved),
    ]),
]


def write_in_pieces(case: Case, at: Files) -> None:
    with (case.dir / case.first).open("rb") as source, at.fs.open(f"{at.dst}/{case.first}", "wb") as file:
        while piece := source.read(MIB):
            file.write(piece)


def read_in_pieces(_: Case, at: Files) -> bytes:
    with at.fs.open(at.paths[0]) as file:
        return b"".join(iter(lambda: file.read(MIB), b""))


def by_fsspec(name: str, shape: Shape, count: int, before: list[Any], work: Callable[[Case, Files], Any], check: Any) -> Row:
    return Row(f"fsspec: {name}", shape, count, [*before, Files], lambda case: work(case, case.client), None, check)


FSSPEC = [
    by_fsspec("ls", flat, 5000, [remote], lambda _, at: at.fs.ls(at.src), step.counted),
    by_fsspec("find", tree, 1000, [remote], lambda _, at: at.fs.find(at.src), step.counted),
    by_fsspec("glob", tree, 1000, [remote], lambda _, at: at.fs.glob(f"{at.src}/*/*/*.bin"), step.counted),
    by_fsspec("du", tree, 1000, [remote], lambda _, at: at.fs.du(at.src, total=False), step.counted),
    by_fsspec("cat", flat, 1000, [remote], lambda _, at: at.fs.cat(at.paths).values(), step.returned),
    by_fsspec("cat_ranges", large, 250, [remote],
              lambda c, at: at.fs.cat_ranges(at.paths * c.count, step.offsets(c), [start + 4 * KIB for start in step.offsets(c)]),
              step.sampled),
    by_fsspec("open and read, large", large, 250, [remote], read_in_pieces, step.printed),
    by_fsspec("open and write, large", large, 250, [], write_in_pieces, step.stored),
    by_fsspec("pipe", flat, 300, [],
              lambda c, at: at.fs.pipe(dict(zip((f"{at.dst}/{name}" for name in c.names), c.contents(), strict=True))), step.stored),
    by_fsspec("put", tree, 300, [], lambda c, at: at.fs.put(str(c.dir), at.dst, recursive=True), step.stored),
    by_fsspec("put, large", large, 250, [], lambda c, at: at.fs.put(str(c.dir / c.first), f"{at.dst}/"), step.stored),
    by_fsspec("get", tree, 300, [remote], lambda c, at: at.fs.get(at.src, str(c.out), recursive=True), step.saved),
    by_fsspec("get, large", large, 250, [remote], lambda c, at: at.fs.get(at.paths[0], f"{c.out}/"), step.saved),
    by_fsspec("cp", tree, 300, [remote], lambda _, at: at.fs.cp(at.src, at.dst, recursive=True), step.stored),
    by_fsspec("mv, large", large, 250, [consumable], lambda c, at: at.fs.mv(at.paths[0], f"{at.dst}/{c.first}"), step.moved),
    by_fsspec("rm", flat, 1000, [consumable], lambda _, at: at.fs.rm(at.paths), step.gone),
]


class BotoDataset(torch.utils.data.Dataset[bytes]):
    def __init__(self, case: Case) -> None:
        pages = case.client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"{case.prefix}/")
        self.s3, self.keys = case.client, [entry["Key"] for page in pages for entry in page.get("Contents", [])]

    def __len__(self) -> int:
        return len(self.keys)

    def __getitem__(self, number: int) -> bytes:
        return bytes(self.s3.get_object(Bucket=BUCKET, Key=self.keys[number])["Body"].read())


def first_batch(case: Case, shards: bool = False) -> Any:
    dataset = weir.torch.Dataset(f"s3://{case.src}/", shards=shards)
    return next(iter(weir.torch.DataLoader(dataset, batch_size=32, shuffle=True)))["bin" if shards else "data"]


def is_batch(case: Case, batch: list[bytes]) -> bool:
    return len(set(map(bytes, batch)) & set(case.contents())) == 32


def first_members(case: Case) -> list[bytes]:
    """A global shuffle needs the members of all shards."""
    case.do("s5cmd cp 's3://{src}/*' {out}/")
    return [member for path in case.out.iterdir() for member in step.unpacked(path)][:32]


LOADER = [
    Row("loader: first batch", flat, 5000, [remote, step.boto], first_batch,
        lambda c: next(iter(torch.utils.data.DataLoader(BotoDataset(c), batch_size=32, shuffle=True))), is_batch),
    Row("loader: first batch of cold shards", photos, 3000, [packed("tar", 30), remote], lambda c: first_batch(c, shards=True),
        first_members, is_batch, None),
]


def archive_rows(extension: str) -> Iterator[Row]:
    def items(case: Case) -> list[weir.Item]:
        return [weir.Item(f"ais://{case.prefix}/0.{extension}", member=name) for name in case.names]

    for name, work in {"each member": lambda c: list(map(weir.Client().read, items(c))),
                       "one batch": lambda c: weir.Client().read_many(items(c))}.items():
        yield Row(f"{extension}: {name}", flat, 3000, [packed(extension), step.local], work,
                  lambda c: step.unpacked(c.dir / f"0.{extension}"), step.returned, None)


def reshard(case: Case) -> None:
    with tarfile.open(case.out / "0.tar", "w") as tar:
        for number, content in enumerate(member for path in case.dir.iterdir() for member in step.unpacked(path)):
            (header := tarfile.TarInfo(f"{number}.bin")).size = len(content)
            tar.addfile(header, io.BytesIO(content))
    case.do("sync -f {out}")


def transformer(case: Case) -> None:
    (case.site.home / "upper-case.py").write_text(UPPER)
    case.once("weir etl init --code upper-case.py", case.site.own)
    contents = [content.upper() for content in case.contents()]
    case.contents = lambda: iter(contents)  # type: ignore[method-assign]


def transform(case: Case) -> None:
    for name in case.names:
        (case.out / name).write_bytes((case.dir / name).read_bytes().upper())
    case.do("sync -f {out}")


COPY = "cp -r {dir} {out}" + SYNC
LOCAL = [
    *(row for extension in ("tar", "tgz", "zip") for row in archive_rows(extension)),
    Row("weir archive", flat, 5000, [step.local, create], "weir archive -r ais://{prefix}/ ais://{new}/0.tar",
        "tar cf {out}/0.tar -C {dir} ." + SYNC, step.archived, None),
    Row("weir dsort", flat, 5000, [packed("tar", 10), step.local, create],
        "weir dsort ais://{prefix}/ 'ais://{new}/{{0..9}}.tar' --by shuffle", reshard, step.archived, None),
    Row("weir etl bucket", flat, 5000, [step.local, transformer], "weir etl bucket upper-case ais://{prefix} ais://{new}", transform,
        step.in_bucket, None),
    Row("weir cp, local bucket", flat, 5000, [step.local], "weir cp ais://{prefix} ais://{new}", COPY, step.in_bucket, None),
    Row("weir promote", flat, 5000, [create], "weir promote -r {dir} ais://{new}/", COPY, step.in_bucket, 2),
]

SHAPES = [
    get_tree("get -r: 20 levels", step.files(lambda n: f"{n % 7}/" * 20 + f"{n}.bin"), 1000),
    get_tree("get -r: a directory for each file", step.files(lambda n: f"{n}/{n}.bin"), 1000),
    get_tree("get -r: files of 1 MiB", step.files("{}.bin".format, lambda _: MIB), 200),
    get_tree("get -r: files of 20 MiB", step.files("{}.bin".format, lambda _: 20 * MIB), 10),
    get_tree("get -r: mixed sizes", mixed := step.files("{}.bin".format, lambda n: 10 * MIB if n % 100 == 50 else 100 << n % 12), 1000),
    put_tree("put -r: mixed sizes", mixed, 1000),
    put_tree("put -r: empty files", step.files("{}.bin".format, lambda _: 0), 1000),
    put_tree("put -r: long names", step.files(lambda n: f"{'ü +%' * 40}/{'x' * 200}{n}.bin"), 1000),
    put_tree("put -r: files of 20 MiB", step.files("{}.bin".format, lambda _: 20 * MIB), 10),
    by_fsspec("get of mixed sizes", mixed, 1000, [remote], lambda c, at: at.fs.get(at.src, str(c.out), recursive=True), step.saved),
]


def protected(name: str, flags: str, shape: Shape, count: int) -> Row:
    return Row(name, shape, count, [step.for_weir(f"weir create {flags} ais://{{new}}")], "weir put -r {dir} ais://{new}/", COPY,
               step.in_bucket, None)


def drain(case: Case) -> None:
    case.client = next(node["id"] for node in json.loads(case.do("weir status --json"))["nodes"] if node["role"] == "target")
    case.do("weir put -r {dir} ais://{new}/; weir cluster maintenance {client}; weir cluster wait")


ONE_HOST = [*S3, *COMMANDS, *OTHERS, *MOUNT, *FSSPEC, *LOADER, *LOCAL, *SHAPES]
REPEATED = {"S3: list", "S3: GET, 32 at once", "S3: GET again, with a TTL", "S3: PUT, in turn", "S3: multipart upload", "weir put -r",
            "weir get -r", "weir get, large", "weir cp -r", "weir rm -r", "mount: cat", "writable mount: cp -r",
            "writable mount: mv, large", "fsspec: get", "loader: first batch", "loader: first batch of cold shards"}
THREE_HOSTS = [
    *(row for row in ONE_HOST if row.name in REPEATED),
    protected("weir put -r, two replicas", "--replicas 2", flat, 3000),
    protected("weir put, large, two replicas", "--replicas 2", large, 250),
    Row("rebalance", photos, 3000, [create, step.for_weir(drain)],
        r"weir wait $(weir cluster maintenance --stop {client} 2>&1 | grep -oP 'rebalance \K\w+')", COPY, step.in_bucket, None),
]
