"""Shards and batches through the current `aistore` SDK."""

import io
import json
import random
import struct
import tarfile
import zipfile

import pytest
from harness import data

aistore = pytest.importorskip("aistore")
from aistore.sdk.archive_config import ArchiveConfig, ArchiveMode  # noqa: E402
from aistore.sdk.errors import AISError  # noqa: E402
from aistore.sdk.list_object_flag import ListObjectFlag  # noqa: E402
from aistore.sdk.namespace import Namespace  # noqa: E402
from test_aistore import client, get, names, put  # noqa: E402

SAMPLES = {f"d{i % 3}/{i:03}.{kind}": i * 700 + len(kind) for i in range(40) for kind in ("jpg", "cls")}


@pytest.fixture(scope="module")
def bucket(ais):
    made = client(ais).bucket("datasets").create(exist_ok=True)
    yield made
    made.delete(missing_ok=True)


def content(name):
    return data.content(name, SAMPLES[name])


def shard(mode, before=""):
    """A tar of all samples, as WebDataset's writers make it."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode=mode) as tar:
        for name in SAMPLES:
            info = tarfile.TarInfo(before + name)
            info.size = SAMPLES[name]
            tar.addfile(info, io.BytesIO(content(name)))
    return out.getvalue()


@pytest.mark.parametrize("name, mode", [("s.tar", "w"), ("s.tgz", "w:gz")])
def test_members(bucket, name, mode):
    put(bucket, name, shard(mode))
    for member in random.sample(list(SAMPLES), 10):
        assert get(bucket, name, archive_config=ArchiveConfig(archpath=member)) == content(member)
    sample = get(bucket, name, archive_config=ArchiveConfig(regex="d1/004", mode=ArchiveMode.WDSKEY))
    with tarfile.open(fileobj=io.BytesIO(sample)) as tar:
        assert tar.getnames() == ["d1/004.jpg", "d1/004.cls"]
        assert tar.extractfile("d1/004.jpg").read() == content("d1/004.jpg")
    with pytest.raises(AISError):
        get(bucket, name, archive_config=ArchiveConfig(archpath="none"))
    assert names(bucket.list_archive(name)) == sorted(f"{name}/{member}" for member in SAMPLES)


@pytest.mark.parametrize("streaming", [True, False])
@pytest.mark.parametrize("form", [".tar", ".tgz", ".zip"])
def test_batches(ais, bucket, form, streaming):
    put(bucket, "b.tar", shard("w"))
    put(bucket, "plain", b"0123456789")
    order = random.sample(list(SAMPLES), 30)
    batch = client(ais).batch(bucket=bucket, output_format=form, streaming_get=streaming)
    for member in order:
        batch.add("b.tar", archpath=member)
    batch.add("missing").add("plain", start=2, length=3)
    got = list(batch.get())
    assert [(item.archpath, body) for item, body in got[:30]] == [(member, content(member)) for member in order]
    assert (got[30][1], got[31][1]) == (b"", b"234")
    if not streaming:
        assert got[30][0].err_msg and not got[31][0].err_msg


def test_a_strict_batch_fails_before_it_begins(ais, bucket):
    put(bucket, "plain", b"0123456789")
    batch = client(ais).batch(["plain", "missing"], bucket=bucket, cont_on_err=False)
    with pytest.raises(AISError, match="missing does not exist"):
        list(batch.get())


def test_a_batch_is_an_archive_for_every_reader(ais, bucket):
    put(bucket, "plain", b"0123456789")
    raw = client(ais).batch(["plain"] * 3, bucket=bucket, output_format=".zip").get(raw=True).read()
    with zipfile.ZipFile(io.BytesIO(raw)) as archive:
        assert archive.testzip() is None and len(archive.infolist()) == 3


def ended(ais, job):
    client(ais).job(job_id=job).wait(timeout=180)
    return client(ais).job(job_id=job).status()


def test_objects_are_archived_in_the_order_of_the_request(ais, bucket):
    order = random.sample(list(SAMPLES), 20)
    for name in order:
        put(bucket, name, content(name))
    (job,) = bucket.objects(obj_names=order).archive("packed.tar")
    assert not ended(ais, job).err
    with tarfile.open(fileobj=io.BytesIO(get(bucket, "packed.tar"))) as tar:
        assert [(m.name, tar.extractfile(m).read()) for m in tar] == [(name, content(name)) for name in order]


def sort(ais, tmp_path, **spec):
    """Sorts the shards in-0 and in-1 into shards that begin with the description. Returns the new ones."""
    spec = {
        "input_bck": {"name": "datasets", "provider": "ais"},
        "input_format": {"template": "in-{0..1}"},
        "output_format": f"{spec['description']}-{{00..99}}",
        "output_shard_size": "200KB",
        **spec,
    }
    (tmp_path / "spec.json").write_text(json.dumps(spec))
    job = client(ais).dsort()
    job.start(tmp_path / "spec.json")
    job.wait(timeout=180)
    assert all(info.metrics.shard_creation.finished for info in job.get_job_info().values())
    bucket = client(ais).bucket("datasets")
    made = sorted(name for name in names(bucket.list_all_objects()) if name.startswith(spec["description"]))
    return [get(bucket, name) for name in made]


def examples(shard):
    """The records of a TFRecord file, as TensorFlow reads them."""
    crc32c = pytest.importorskip("crc32c").crc32c
    tfrecord = pytest.importorskip("tfrecord")

    def masked(part):
        crc = crc32c(part)
        return struct.pack("<I", ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF)

    at = 0
    while at < len(shard):
        (size,) = struct.unpack_from("<Q", shard, at)
        assert masked(shard[at : at + 8]) == shard[at + 8 : at + 12]
        record = shard[at + 12 : at + 12 + size]
        at += 16 + size
        assert masked(record) == shard[at - 4 : at]
        yield tfrecord.example_pb2.Example.FromString(record).features.feature


def test_dsort_writes_records_for_tensorflow_and_msgpack(ais, bucket, tmp_path):
    msgpack = pytest.importorskip("msgpack")
    for shards in (0, 1):
        put(bucket, f"in-{shards}.tar", shard("w", before=f"{shards}/"))
    expected = {f"{n}/{name}": content(name) for n in (0, 1) for name in SAMPLES}
    made = sort(ais, tmp_path, description="tf", input_extension=".tar", output_extension=".tfrecord")
    found = {}
    for example in (example for body in made for example in examples(body)):
        key = example.pop("__key__").bytes_list.value[0].decode()
        found.update({f"{key}.{kind}": feature.bytes_list.value[0] for kind, feature in example.items()})
    assert len(made) > 5 and found == expected
    made = sort(ais, tmp_path, description="mp", input_extension=".tar", output_extension=".msgpack")
    found = {}
    for record in (record for body in made for record in msgpack.Unpacker(io.BytesIO(body))):
        key = record.pop("__key__")
        found.update({f"{key}.{kind}": body for kind, body in record.items()})
    assert found == expected


def test_dsort_keeps_the_types_of_tensorflow(ais, bucket, tmp_path):
    tfrecord = pytest.importorskip("tfrecord")
    for shards in (0, 1):
        writer = tfrecord.TFRecordWriter(str(tmp_path / "in"))
        for i in range(50):
            label = (i * 37 + shards) % 100 - 50
            writer.write({"image/encoded": (b"x" * i, "byte"), "label": (label, "int"), "box": ([0.5, i], "float")})
        writer.close()
        put(bucket, f"in-{shards}.tfrecord", (tmp_path / "in").read_bytes())
    order = {"kind": "content", "extension": ".label", "content_key_type": "int"}
    made = sort(ais, tmp_path, description="typed", input_extension=".tfrecord", algorithm=order)
    found = [example for body in made for example in examples(body)]
    labels = [example["label"].int64_list.value[0] for example in found]
    assert len(labels) == 100 and labels == sorted(labels)
    assert all(example["box"].float_list.value[1] == len(example["image/encoded"].bytes_list.value[0]) for example in found)
    made = sort(ais, tmp_path, description="files", input_extension=".tfrecord", output_extension=".tar", algorithm=order)
    with tarfile.open(fileobj=io.BytesIO(made[0])) as tar:
        first = [(member.name, tar.extractfile(member).read()) for member in tar][:3]
    assert sorted(name.split(".", 1)[1] for name, _ in first) == ["box", "image.encoded", "label"]
    assert dict((name.split(".", 1)[1], body) for name, body in first)["label"] == str(labels[0]).encode()


def test_dsort_moves_samples_into_new_shards(ais, bucket, tmp_path):
    for shards in (0, 1):
        put(bucket, f"in-{shards}.tar", shard("w", before=f"{shards}/"))
    spec = {
        "input_bck": {"name": "datasets", "provider": "ais"},
        "input_format": {"template": "in-{0..1}"},
        "input_extension": ".tar",
        "output_format": "out-{00..99}",
        "output_extension": ".tgz",
        "output_shard_size": "200KB",
        "algorithm": {"kind": "alphanumeric", "decreasing": True},
    }
    (tmp_path / "spec.json").write_text(json.dumps(spec))
    sort = client(ais).dsort()
    sort.start(tmp_path / "spec.json")
    sort.wait(timeout=180)
    assert all(info.metrics.shard_creation.finished for info in sort.get_job_info().values())
    made = sorted(name for name in names(bucket.list_all_objects()) if name.startswith("out-"))
    found = []
    for name in made:
        with tarfile.open(fileobj=io.BytesIO(get(bucket, name)), mode="r:gz") as tar:
            found += [(m.name, tar.extractfile(m).read()) for m in tar]
    assert len(made) > 5 and len(found) == 2 * len(SAMPLES)
    assert all(body == content(name[2:]) for name, body in found)
    keys = [name.rsplit(".", 1)[0] for name, _ in found]
    assert keys == sorted(keys, reverse=True)


def test_a_listing_has_only_members(bucket):
    for name in "only/0.txt", "only/2.txt", "only/3.txt", "only/5.txt":
        put(bucket, name, b"plain")
    for name in "only/1.tar", "only/4.tar":
        put(bucket, name, shard("w"))
    members = sorted(f"only/{number}.tar/{member}" for number in (1, 4) for member in SAMPLES)
    for page_size in 0, 1, 7:
        listed = bucket.list_objects_iter(prefix="only/", flags=[ListObjectFlag.IN_ARCH_ONLY], page_size=page_size)
        assert sorted(names(listed)) == members


@pytest.mark.parametrize("streaming", [True, False])
def test_a_batch_reads_a_bucket_with_a_namespace_and_names_its_job(ais, bucket, streaming):
    cluster = client(ais)
    other = cluster.bucket("datasets", namespace=Namespace(name="team")).create(exist_ok=True)
    put(other, "plain", b"of the team")
    put(bucket, "plain", b"of all")
    batch = cluster.batch([other.object("plain"), bucket.object("plain")], streaming_get=streaming)
    assert [body for _, body in batch.get(clear_batch=False)] == [b"of the team", b"of all"]
    with batch.get(raw=True) as stream:
        assert stream.read() and cluster.job(stream.headers["Ais-Xaction-Id"]).get_details().list_snapshots()
    other.delete()


def test_a_listing_has_metadata_with_separators(bucket):
    put(bucket, "noted", b"")
    bucket.object("noted").get_writer().set_custom_props(custom := {"note": "5% at 12:30", "a:b": "%20", "plain": "1%"})
    [entry] = bucket.list_all_objects(prefix="noted", props="name,custom")
    assert entry.custom_metadata.items() >= custom.items()
