"""The inputs, preparations and checks of the rows in feature_rows.py."""

import functools
import json
import random
import subprocess
import tarfile
import urllib.request
import zipfile
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3
import fsspec
from feature_site import BUCKET, OTHER, Case, Shape, Step, digests, store_of
from harness.minio import direct
from harness.mount import Mount
from harness.ports import free_port
from harness.readers import wait_for

KIB, MIB = 1 << 10, 1 << 20


def files(path: Callable[[int], str], size: Callable[[int], int] = lambda _: 4 * KIB) -> Shape:
    return lambda count: {path(number): size(number) for number in range(count)}


def large(mib: int) -> dict[str, int]:
    return {"large.bin": mib * MIB}


flat = files("{:06}.bin".format)
tree = files(lambda number: f"{number // 100}/{number // 10 % 10}/{number:06}.bin")
photos = files("{:06}.bin".format, lambda _: 100_000)


def each(work: Callable[[str], Any], items: Iterable[str]) -> list[Any]:
    with ThreadPoolExecutor(32) as threads:
        return list(threads.map(work, items))


# Preparations

def remote(case: Case) -> None:
    case.once("s5cmd --numworkers 8 cp {dir}/ s3://{src}/", case.site.near)


def consumable(case: Case) -> None:
    """The input is at the origin for this run only."""
    case.prefix, case.src = f"{case.new}-in", f"{case.dst}-in"
    remote(case)


def elsewhere(case: Case) -> None:
    case.src = f"{OTHER}/{case.prefix}"
    remote(case)


def public(case: Case) -> None:
    elsewhere(case)
    anyone = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{OTHER}/*"}
    direct(case.site.near_url).put_bucket_policy(Bucket=OTHER, Policy=json.dumps({"Version": "2012-10-17", "Statement": [anyone]}))


def local(case: Case) -> None:
    """The input is in the bucket `ais://{prefix}`."""
    case.once("weir create --replicas 1 ais://{prefix}; weir put -r {dir} ais://{prefix}/", case.site.own)


def on_hub(case: Case) -> None:
    case.site.hub.add(f"team/{case.new}", dict(zip(case.names, case.contents(), strict=True)))


def warm(case: Case) -> None:
    case.do(case.work)


def for_weir(step: Step, undo: Step | None = None) -> Step:
    def prepare(case: Case) -> None:
        if case.is_weir:
            case.do(step)
        if case.is_weir and undo:
            case.undo.callback(case.do, undo)

    return prepare


create = for_weir("weir create --replicas 1 ais://{new}")
# For a peer that answers from its own cache.
ttl = for_weir(f"weir cache set s3://{BUCKET} --max-age 1m --metadata-ttl 1m", f"weir cache unset s3://{BUCKET}")


def packed(extension: str, shards: int = 1) -> Step:
    """The input becomes archives, from `0.EXTENSION` on. The checks still expect their members."""
    def prepare(case: Case) -> None:
        case.contents = functools.partial(iter, list(case.contents()))  # type: ignore[method-assign]
        members, case.prefix = case.dir, f"{case.prefix}-{shards}{extension}"
        case.dir, case.src = members.with_name(case.prefix), f"{BUCKET}/{case.prefix}"
        pack = "zip -q0 -@" if extension == "zip" else "tar -T - -caf"
        for number in range(shards) if not case.dir.exists() else []:
            case.dir.mkdir(exist_ok=True)
            subprocess.run([*pack.split(), case.dir / f"{number}.{extension}"], input="\n".join(case.names[number::shards]), text=True,
                           cwd=members, check=True)

    return prepare


def mounted(*flags: str) -> Step:
    """rclone caches names for as long as Weir does. Its time includes the uploads after `close`."""
    def prepare(case: Case) -> None:
        if case.is_weir:
            case.undo.enter_context(Mount(f"s3://{BUCKET}", case.mnt, "--socket", case.site.socket, *flags))
        else:
            control = f"127.0.0.1:{free_port()}"
            case.mnt.mkdir(exist_ok=True)
            command = (f"rclone mount :s3:{BUCKET} {case.mnt} --cache-dir {case.out}.cache --vfs-cache-mode full --vfs-write-back 100ms "
                       f"--dir-cache-time 1m --use-server-modtime --rc --rc-no-auth --rc-addr {control}")
            case.undo.callback(case.do, "rm -rf {out}.cache")
            case.undo.callback(case.undo.enter_context(subprocess.Popen(command.split(), stderr=subprocess.DEVNULL)).terminate)
            wait_for(case.mnt.is_mount)

            def is_idle() -> bool:
                with urllib.request.urlopen(f"http://{control}/vfs/stats", b"") as answer:
                    cache = json.load(answer)["diskCache"]
                return not cache["uploadsQueued"] + cache["uploadsInProgress"]

            case.finish += [lambda _: wait_for(is_idle)] if flags else []
        case.do("ls {mnt}")

    return prepare


def boto(case: Case) -> None:
    case.client = boto3.Session().client("s3")


class Files:
    """Weir's file system or s3fs, with the paths of a case."""

    def __init__(self, case: Case) -> None:
        options = {"endpoint": case.variables["WEIR_ENDPOINT"]} if case.is_weir else {"endpoint_url": case.origin}
        self.fs = fsspec.filesystem("weir" if case.is_weir else "s3", skip_instance_cache=True, **options)
        self.src, self.dst = (("s3/" if case.is_weir else "") + path for path in (case.src, case.dst))
        self.paths = [f"{self.src}/{name}" for name in case.names]
        self.fs.exists(f"{self.dst}/absent")
        case.client = self


def offsets(case: Case) -> list[int]:
    return random.Random(1).sample(range(0, case.count * MIB, 4 * KIB), case.count)


def unpacked(path: Path) -> list[bytes]:
    if path.suffix == ".zip":
        with zipfile.ZipFile(path) as members:
            return [members.read(name) for name in members.namelist()]
    with tarfile.open(path) as tar:
        return [file.read() for member in tar if (file := tar.extractfile(member))]


# Checks

def returned(case: Case, contents: Iterable[bytes]) -> bool:
    return digests(contents) == digests(case.contents())


def printed(case: Case, output: bytes) -> bool:
    return output == b"".join(case.contents())


def counted(case: Case, items: bytes | list[Any]) -> bool:
    return len(items.splitlines() if isinstance(items, bytes) else items) == len(case.names)


def sampled(case: Case, pieces: list[bytes]) -> bool:
    [content] = case.contents()
    return pieces == [content[at : at + 4 * KIB] for at in offsets(case)]


def stored(case: Case, _: object) -> bool:
    store, keys = store_of(case.site.near), [key for key in case.at_origin(case.new) if key.endswith(".bin")]
    return returned(case, each(lambda key: bytes(store.get(key).bytes()), keys))


def gone(case: Case, _: object) -> bool:
    return not any(key.endswith(".bin") for key in case.at_origin(case.prefix))


def moved(case: Case, _: object) -> bool:
    return stored(case, _) and gone(case, _)


def saved(case: Case, _: object) -> bool:
    return returned(case, (path.read_bytes() for path in case.out.rglob("*.bin")))


def cached(case: Case, _: object) -> bool:
    return counted(case, case.do("weir ls --cached s3://{src}/")) if case.is_weir else saved(case, _)


def in_bucket(case: Case, _: object) -> bool:
    case.do(for_weir("weir get -r ais://{new}/ {out}/"))
    return saved(case, _)


def archived(case: Case, _: object) -> bool:
    case.do(for_weir("weir get -r ais://{new}/ {out}/"))
    return returned(case, (member for path in case.out.iterdir() for member in unpacked(path)))
