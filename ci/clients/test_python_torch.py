"""`weir.torch` in real loaders, against hosts with HTTPS and keys."""

import datetime
import gc
import gzip
import inspect
import io
import itertools
import json
import multiprocessing
import os
import pickle
import re
import subprocess
import tarfile
import zipfile

import pytest
from harness.cluster import Member
from harness.data import content
from harness.losses import until
from harness.mount_site import Site
from harness.ports import free_port
from harness.team import TOKEN_KEY

torch = pytest.importorskip("torch", reason="needs PyTorch: cargo xtask test runs it")
import weir
from torch.utils.data import ConcatDataset, DistributedSampler, Subset
from weir.torch import DataLoader, Dataset

KEYS = [f"{number:03}" for number in range(101)]


@pytest.fixture(scope="module")
def site(scratch, origin):
    with Site(scratch("python-torch"), origins=[origin.url]) as site:
        yield site


@pytest.fixture(scope="module")
def client(site):
    return weir.Client(credentials=site.credentials("root"))


@pytest.fixture
def bucket(site):
    return f"ais://{site.bucket()}"


@pytest.fixture(scope="module")
def dataset(site, client):
    return filled(client, f"ais://{site.bucket()}", shards=True)


def tar(files, form=tarfile.PAX_FORMAT):
    """A file is its name, and its content or the type and target of a link."""
    with tarfile.open(fileobj=(out := io.BytesIO()), mode="w", format=form) as archive:
        for name, body in files:
            member = tarfile.TarInfo(name)
            if isinstance(body, tuple):
                (member.type, member.linkname), body = body, b""
            member.size = len(body)
            archive.addfile(member, io.BytesIO(body))
    return out.getvalue()


def verified_key(sample):
    assert sample["data"] == sample["__key__"].encode() * 2000
    return sample["__key__"]


def filled(client, bucket, shards, keys=KEYS):
    objects = [(key, key.encode() * 2000) for key in keys]
    if shards:
        objects = [(f"{at:02}.tar", tar((f"{key}.data", body) for key, body in objects[at::18])) for at in range(18)]
    for key, body in objects:
        client.write(f"{bucket}/{key}", body)
    return Dataset(bucket, shards=shards, client=client, transform=verified_key, prefetch_bytes=100_000)


def job(dataset, ranks, batch_size, **options):
    place = {"world_size": ranks, "fingerprint": dataset.fingerprint}
    return [DataLoader(pickle.loads(pickle.dumps(dataset)), batch_size, True, rank=rank, **place, **options) for rank in range(ranks)]


def consume(loaders, steps=None):
    """Steps all ranks together, as DDP does."""
    return [key for batches in itertools.islice(zip(*loaders, strict=True), steps) for batch in batches for key in batch]


@pytest.mark.parametrize(("context", "persistent"), [("fork", False), ("fork", True), ("spawn", True)])
def test_workers_do_not_change_the_order(dataset, context, persistent):
    alone = DataLoader(dataset, 8, True)
    first, second = consume([alone]), consume([alone])
    assert sorted(first) == sorted(second) == KEYS and first != second
    next(iter(alone))  # Workers inherit a running prefetch.
    loader = DataLoader(dataset, 8, True, num_workers=2, multiprocessing_context=context, persistent_workers=persistent)
    assert consume([loader], 3) == first[:24]
    state = loader.state_dict()
    loader.set_epoch(0)
    assert [consume([loader]), consume([loader])] == [first, second]
    loader.load_state_dict(state)
    loader.set_epoch(0)
    assert [consume([loader]), consume([loader])] == [first[24:], second]


def test_a_fork_beside_a_cancelled_prefetch_inherits_no_held_lock(client, bucket):
    client.write(f"{bucket}/0.tar", tar((f"{number:04}.data", bytes(6000)) for number in range(600)))
    loader = DataLoader(Dataset(bucket, shards=True, client=client, prefetch_bytes=1_500_000), 8, True, collate_fn=len)
    for _ in range(40):
        next(iter(loader))
        (child := multiprocessing.get_context("fork").Process(target=len, args=[loader], daemon=True)).start()
        child.join(60)
        assert child.exitcode == 0


def test_all_ranks_get_a_last_batch_or_an_error(dataset):
    assert sorted(consume(job(dataset, 4, 5))) == KEYS
    assert len(set(consume(job(dataset, 4, 6, drop_last=True)))) == 96
    with pytest.raises(ValueError, match="would hang DDP"):
        consume(job(dataset, 4, 1))
    assert sorted(key for loader in job(dataset, 4, 1, uneven=True) for key in consume([loader])) == KEYS


def test_a_checkpoint_in_the_last_step_repeats_nothing(dataset):
    loader = DataLoader(dataset, 60)
    consume([loader], 2)
    loader.load_state_dict(state := loader.state_dict())
    assert (loader.epoch, len(list(loader))) == (1, 2)
    loader.load_state_dict(state)
    loader.set_epoch(0)
    assert (list(loader), loader.epoch) == ([], 1)


def test_abandoned_passes_get_new_samples(dataset):
    loader = DataLoader(dataset, 8, True)
    look, *firsts = (tuple(consume([loader], steps)[:8]) for steps in (1, 2, 2, 1, 1))
    assert look == firsts[0] and len(set(firsts)) == 4


def test_a_look_within_a_pass_leaves_it_alone(dataset):
    loader, keys = DataLoader(dataset, 50, True), []
    for batch in loader:
        keys += batch
        state = loader.state_dict()
        next(iter(loader))
    assert (sorted(keys), state["epoch"], state["position"]) == (KEYS, 0, 101)


def test_two_iterators_of_one_loader_get_their_own_epochs(dataset):
    loader = DataLoader(dataset, 50, True)
    orders = [sum(batches, []) for _ in range(2) for batches in zip(*zip(loader, loader, strict=False), strict=True)]
    assert len(set(map(tuple, orders))) == 4 and all(sorted(order) == KEYS for order in orders) and len(iter(loader)) == 3


def test_a_state_of_release_0_5_keeps_its_order(client, bucket):
    loader = DataLoader(filled(client, bucket, False, KEYS[:8]), 3, True)
    loader.load_state_dict({"fingerprint": loader.dataset.fingerprint, "seed": 1, "epoch": 1, "position": 2})
    assert consume([loader]) == [KEYS[number] for number in (2, 1, 5, 3, 7, 6)]


PACKED, SORTED = ["2", "10", "1", "7", "05", "6"], ["1", "10", "2", "05", "6", "7"]


@pytest.fixture
def unsorted(client, bucket):
    """Makes datasets over a tar and a zip whose samples were not packed by name."""
    client.write(f"{bucket}/0.tar", tar((f"{key}.data", key.encode() * 2000) for key in PACKED[:3]))
    with zipfile.ZipFile(out := io.BytesIO(), "w") as archive:
        for key in PACKED[3:]:
            archive.writestr(f"{key}.data", key * 2000)
    client.write(f"{bucket}/1.zip", out.getvalue())
    yield lambda **options: Dataset(bucket, shards=True, client=client, transform=verified_key, **options)
    # A resorted dataset would mark the states of later tests.
    gc.collect()


def state_of_release_0_6(loader):
    return {name: value for name, value in loader.state_dict().items() if name != "sort_members"}


def test_samples_keep_their_packed_order(unsorted):
    assert (list(unsorted()), list(unsorted(sort_members=True))) == (PACKED, SORTED)
    begun = consume([before := DataLoader(unsorted())], 2)
    (after := DataLoader(unsorted())).load_state_dict(before.state_dict())
    assert begun + consume([after]) == PACKED


@pytest.mark.parametrize("options", [{"shuffle": True}, {"sampler": range(5)}, {"num_workers": 1, "persistent_workers": True}])
@pytest.mark.parametrize("is_wrapped", [False, True])
def test_a_run_of_release_0_6_keeps_its_order_and_its_split(unsorted, options, is_wrapped):
    def loader(**order):
        part = Subset(unsorted(**order), range(1, 6))
        return DataLoader(torch.utils.data.StackDataset(part) if is_wrapped else part, **options)

    whole, old = consume([loader(sort_members=True)]), loader(sort_members=True)
    seen, state = consume([old], 2), state_of_release_0_6(old)
    for steps in 1, None:
        resumed, held_out = loader(), Subset(unsorted(), [0])
        next(iter(resumed)), resumed.state_dict()
        resumed.load_state_dict(state)
        seen, state = seen + consume([resumed], steps), resumed.state_dict()
        assert held_out[0] == SORTED[0]
    assert seen == whole


def test_a_state_of_release_0_6_does_not_invalidate_the_keys_that_a_program_has(unsorted):
    state, labelled = state_of_release_0_6(DataLoader(unsorted(sort_members=True))), unsorted()
    assert labelled.keys() == PACKED
    with pytest.raises(ValueError, match="sort_members=True"):
        DataLoader(labelled).load_state_dict(state)
    assert list(labelled) == PACKED


def test_a_generator_seeds_the_order_unless_a_seed_or_a_state_does():
    def seeded(number, **options):
        return DataLoader(KEYS, 8, True, generator=torch.Generator().manual_seed(number), **options)

    orders = [consume([seeded(number)]) for number in (0, 1, 2, 0)]
    assert len(set(map(tuple, orders))) == 3 and orders[0] == orders[3] and sorted(orders[1]) == KEYS
    assert consume([seeded(1, seed=0)]) == consume([DataLoader(KEYS, 8, True)])
    begun = consume([before := seeded(1)], 2)
    (after := seeded(2)).load_state_dict(before.state_dict())
    assert begun + consume([after]) == orders[1]


def test_frameworks_set_the_epoch_of_the_sampler(dataset):
    loader = DataLoader(dataset, 8, True)
    orders = [consume([loader]) for _ in range(4)]
    batches = iter(loader)
    loader.sampler.set_epoch(2)
    assert consume([loader], 2) == orders[2][:16]
    assert consume([batches], 3) == orders[2][:24] and [dataset.keys()[index] for index in loader.sampler] == orders[2]
    state, resumed = loader.state_dict(), []
    # Fabric counts the passes of its process.
    loader.load_state_dict(state)
    for passes in 0, 1:
        loader.sampler.set_epoch(passes)
        resumed.append(consume([loader]))
    assert resumed == [orders[2][24:], orders[3]]
    # Lightning makes its iterator first.
    (other := DataLoader(dataset, 4, True)).load_state_dict(state)
    iter(other)
    with pytest.raises(ValueError, match="batch_size=8/ranks"):
        other.sampler.set_epoch(2)


class Upper(Dataset):
    def __getitem__(self, index):
        return super().__getitem__(index)["__key__"].upper()


class Reversed(Dataset):
    def __getitem__(self, index):
        return super().__getitem__(len(self) - 1 - index)["__key__"]


@pytest.mark.parametrize("workers", [0, 2])
def test_parts_and_other_samplers_keep_the_prefetch(site, client, bucket, workers):
    def requests():
        return site.metric("weir_client_requests_total")

    filled(client, bucket, False, [f"{part}/{key}" for part in "ab" for key in KEYS[:40]])
    first, second = Dataset(f"{bucket}/a", client=client, transform=verified_key), Upper(f"{bucket}/b", client=client)
    both = Subset(ConcatDataset([Subset(first, torch.arange(10, 40)), second]), range(5, 70))
    weighted = list(torch.utils.data.WeightedRandomSampler(range(65), 100))
    for options in {}, {"sampler": weighted}, {"batch_sampler": [[index] for index in weighted]}:
        expected, before = consume([torch.utils.data.DataLoader(both, **options)]), requests()
        assert consume([DataLoader(both, num_workers=workers, **options)]) == expected
        assert 0 < requests() - before < 30
    for unforeseen in Reversed(f"{bucket}/a", client=client), ConcatDataset([KEYS[:9], first]):
        assert consume([DataLoader(unforeseen, 4, num_workers=workers)]) == consume([torch.utils.data.DataLoader(unforeseen, 4)])


def test_another_sampler_resumes_after_its_received_batches(dataset):
    before, after, larger = (DataLoader(dataset, size, sampler=DistributedSampler(dataset, 1, 0)) for size in (8, 8, 16))
    before.set_epoch(3)
    whole, begun = consume([before]), consume([before], 2)
    after.load_state_dict(before.state_dict())
    assert (begun + consume([after]), after.epoch) == (whole, 3)
    with pytest.raises(ValueError, match="Keep the batch size"):
        larger.load_state_dict(before.state_dict())


@pytest.mark.parametrize("order", [{"sampler": [1, 0]}, {"batch_sampler": [[1, 0]]}])
def test_options_of_the_own_order_are_refused_beside_another(order):
    for options in {"seed": 0}, {"uneven": True}, {"rank": 0, "world_size": 1}, {"shuffle": True}:
        with pytest.raises(ValueError, match="sampler"):
            DataLoader(range(2), **order, **options)


def test_each_option_of_pytorch_takes_effect_or_raises():
    kept = {"batch_size": 2, "num_workers": 1, "collate_fn": len, "pin_memory": True, "drop_last": True, "timeout": 7,
            "worker_init_fn": id, "multiprocessing_context": multiprocessing.get_context("fork"), "generator": torch.Generator(),
            "prefetch_factor": 3, "persistent_workers": True, "pin_memory_device": "cpu"}
    others = {"dataset", "shuffle", "sampler", "batch_sampler", "in_order"}
    assert set(inspect.signature(torch.utils.data.DataLoader).parameters) == kept.keys() | others
    for order in {}, {"sampler": [1, 0]}:
        loader = DataLoader(range(2), **order, **kept)
        assert {name: getattr(loader, name) for name in kept} == kept
        for refused in {"in_order": False}, {"batch_size": None}:
            with pytest.raises((TypeError, ValueError), match="in_order|batch size"):
                DataLoader(range(2), **order, **refused)


def test_each_method_refuses_an_unknown_keyword(dataset):
    loaders = DataLoader(dataset), DataLoader(dataset, sampler=[0])
    calls = [(DataLoader, [dataset]), (DataLoader, [dataset, 1, False, [0]]), (Dataset, ["ais://none"])]
    for owner in dataset, *loaders, loaders[0].sampler, loaders[0].batch_sampler:
        for name, method in inspect.getmembers(owner, inspect.ismethod):
            if not name.startswith("_"):
                parameters = inspect.signature(method).parameters.values()
                calls.append((method, [0 for one in parameters if one.default is one.empty and one.kind is one.POSITIONAL_OR_KEYWORD]))
    assert {"keys", "set_epoch", "state_dict", "load_state_dict"} <= {call.__name__ for call, _ in calls}
    for call, arguments in calls:
        with pytest.raises(TypeError, match="no_such_option"):
            call(*arguments, no_such_option=1)


def test_a_rebuilt_loader_may_skip_batches_but_not_divide_them(dataset):
    loader = job(dataset, 2, 4)[0]
    order = consume([job(dataset, 2, 4)[0]])
    skipping, dividing = (itertools.islice(loader.batch_sampler, 2, None, stride) for stride in (1, 2))
    assert consume([torch.utils.data.DataLoader(dataset, batch_sampler=skipping)]) == order[8:]
    for batches in dividing, (batch[:2] for batch in loader.batch_sampler):
        with pytest.raises(ValueError, match="rank=0 and world_size=1"):
            list(torch.utils.data.DataLoader(dataset, batch_sampler=batches))


def test_members_are_bytes_and_suffixes_ignore_case(client, bucket):
    for key in "a.json", "b.JSON", "c.txt":
        client.write(f"{bucket}/{key}", b"[7]")
    dataset = Dataset(bucket, suffixes=".Json", client=client)
    assert (dataset.keys(), json.loads(dataset[1]["data"]), type(dataset[0]["data"])) == (["a.json", "b.JSON"], [7], bytes)


@pytest.mark.parametrize("shards", [False, True])
def test_a_moved_copy_resumes(site, client, bucket, shards):
    before = DataLoader(filled(client, bucket, shards, KEYS[:20]), 3, True)
    copy = filled(client, f"ais://{site.bucket()}", shards, KEYS[:20])
    seen, after = consume([before], 2), DataLoader(copy, 5, True)
    after.load_state_dict(before.state_dict())
    assert sorted(seen + consume([after])) == KEYS[:20]
    with pytest.raises(weir.ChangedError, match="strict=False"):
        DataLoader(Subset(copy, range(19, -1, -1))).load_state_dict(before.state_dict())


def test_a_slow_listing_of_shards_shows_its_progress(client, bucket, monkeypatch, capsys):
    monkeypatch.setattr(weir._index, "QUIET_SECONDS", 0)
    # The listing reports after each round, which has 64 shards for each of the three targets.
    for number in range(193):
        client.write(f"{bucket}/{number:03}.tar", tar([(f"{number}.data", b"1")]))
    Dataset(bucket, shards=True, client=client)
    assert re.findall(r"\] (\d+)/193 shards", capsys.readouterr().err) == ["192", "193"]


def test_overlapping_uris_are_refused(client, bucket):
    filled(client, bucket, False, ["a/1", "a/b/1", "ab/1"])
    assert len(Dataset([f"{bucket}/a", f"{bucket}/ab"], client=client)) == 3
    for keys in ("a", "a/"), ("a/b", "a"), ("", "a/1"), ("a/1", "a/{1..1}"):
        with pytest.raises(ValueError, match="overlaps"):
            Dataset([f"{bucket}/{key}" for key in keys], client=client)


@pytest.mark.parametrize("workers", [0, 1])
def test_the_plain_loader_collates_raw_samples_of_an_origin(origin, client, workers):
    for seed in range(3):
        origin.make(f"raw{workers}", f"train/{seed}", 500, seed=seed)
    dataset = Dataset(f"s3://raw{workers}/train", client=client)
    (batch,) = torch.utils.data.DataLoader(torch.utils.data.Subset(dataset, [-1, 0]), 2, num_workers=workers)
    assert (batch["__key__"], batch["data"]) == (["train/2", "train/0"], [content(2, 500), content(0, 500)])
    assert Dataset(f"s3://raw{workers}/train/{{0..2}}", client=client).fingerprint == dataset.fingerprint


def test_uncached_shards_are_fetched(site, origin, client):
    origin.make("shards")
    filled(client, "s3://shards", shards=True)
    site.weir("evict", "-r", "s3://shards/")
    assert sorted(consume([DataLoader(Dataset("s3://shards", shards=True, client=client, transform=verified_key), 50)])) == KEYS


@pytest.mark.parametrize("shards", [False, True])
def test_a_warm_epoch_asks_the_origin_about_no_sample(origin, client, shards):
    origin.make(bucket := f"warm{int(shards)}")
    filled(client, f"s3://{bucket}", shards=shards)
    loader = DataLoader(Dataset(f"s3://{bucket}", shards=shards, client=client, transform=verified_key), 50, shuffle=True)
    consume([loader])
    origin.reset()
    assert sorted(consume([loader])) == KEYS
    assert (origin.counts()["heads"], origin.counts()["get_total"]) == (0, 0)


@pytest.mark.parametrize("shards", [False, True])
def test_an_origin_may_list_other_etags_than_it_serves(site, origin, client, shards):
    origin.make(bucket := f"etags{int(shards)}")
    origin.set(other_etags=1)
    try:
        filled(client, uri := f"s3://{bucket}", shards, KEYS[:18])
        site.weir("evict", "-r", f"{uri}/")
        client.read(f"{uri}/{'17.tar' if shards else '017'}")
        cold = Dataset(uri, shards=shards, client=client, transform=verified_key)
        assert consume([DataLoader(cold, 5)]) == list(cold) == KEYS[:18]
        assert Dataset(uri, shards=shards, client=client).fingerprint == cold.fingerprint
        # The new version has the same size, and this origin gives all objects one date.
        client.write(*((f"{uri}/00.tar", tar([("000.data", bytes(6000))])) if shards else (f"{uri}/000", bytes(6000))))
        with pytest.raises(weir.ChangedError):
            cold[0]
    finally:
        origin.set(other_etags=0)


@pytest.mark.parametrize("form", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
def test_shards_as_people_make_them(client, bucket, form):
    long, large = "v1.0/" + "ü" * 90, content(1, 2 << 20)
    files = [("./", (tarfile.DIRTYPE, "")), ("./a.JPEG", b"old"), ("./._a.JPEG", b"mac"), (f"{long}.seg.png", large), ("README", b"")]
    files += [("./a.cls", b""), ("b.txt", b"b"), ("c.txt", (tarfile.LNKTYPE, "b.txt")), ("./a.JPEG", b"new")]
    client.write(f"{bucket}/0.tar", tar(files, form))
    client.write(f"{bucket}/0_stats.json", b"{}")
    with zipfile.ZipFile(out := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("a.TXT", b"zip" * 99)
    client.write(f"{bucket}/1.zip", out.getvalue())
    with pytest.warns(match="belong to no sample, such as .*0.tar/README"):
        samples = [(sample.pop("__url__")[-3:], sample.pop("__key__"), sample) for sample in Dataset(bucket, shards=True, client=client)]
    assert samples == [("tar", "a", {"jpeg": b"new", "cls": b""}), ("tar", long, {"seg.png": large}), ("tar", "b", {"txt": b"b"}),
                       ("tar", "c", {"txt": b"b"}), ("zip", "a", {"txt": b"zip" * 99})]


def test_a_sample_may_span_pages_of_members(client, bucket):
    client.write(f"{bucket}/0.tar", tar((f"{number:04}.{kind}", b"%d" % number) for kind in "ab" for number in range(2100)))
    dataset = Dataset(bucket, shards=True, client=client)
    assert (len(dataset), dataset[-1]["a"].decode(), int(dataset[-1]["b"])) == (2100, "2099", 2099)


def test_unusable_shards_are_named(client, bucket):
    good = tar([("a.txt", b"a"), ("b.txt", bytes(5000))])
    cases = [("a.tar.gz", gzip.compress(good), "no random access"), ("cut.tar", good[:3000], ""), ("text.tar", b"text" * 999, "")]
    cases += [("b.tar", gzip.compress(good), "no random access"), ("link.tar", tar([("a.txt", (tarfile.SYMTYPE, "b"))]), "symbolic link")]
    for at, (name, body, why) in enumerate(cases):
        client.write(f"{bucket}/{at}/good.tar", good), client.write(f"{bucket}/{at}/{name}", body)
        with pytest.raises((OSError, ValueError), match=f"(?=.*{name}).*{why}"):
            Dataset(f"{bucket}/{at}/", shards=True, client=client)
    with pytest.raises(FileNotFoundError, match="5/good.tar"):
        Dataset(bucket + "/{0..5}/good.tar", shards=True, client=client)


def test_shards_that_lost_members_are_named(client, bucket):
    good = tar((f"{key}.txt", b"1" * 512) for key in KEYS)
    linked = tar([("a.txt", b"a"), ("b.txt", (tarfile.LNKTYPE, "a.txt"))])
    cases = [b"", bytes(1 << 16), good[:4096], good[:4096] + bytes(512), good + good, linked + good]
    # The last member of a tar without padding, and a single header beside a hard link.
    links = tar([("a.txt", b"a"), ("b.txt", b""), ("c.txt", (tarfile.LNKTYPE, "a.txt"))])
    cases += [good[: 101 * 1024] + bytes(2048), links[:1024] + bytes(512) + links[1536:]]
    holes = [(0, len(good)), (50_000, len(good)), (0, 1024), (4096, 45_056), (4096, 45_700), (99 * 1024, 100 * 1024 + 600)]
    cases += [good[:start] + bytes(end - start) + good[end:] for start, end in holes]
    for at, body in enumerate(cases):
        client.write(f"{bucket}/{at}.tar", body)
        with pytest.raises(OSError, match=f"(?=.*/{at}.tar).*damaged archive"):
            Dataset(f"{bucket}/{at}.tar", shards=True, client=client)


@pytest.mark.parametrize("form", ["gnu", "pax"])
def test_padding_links_and_directories_are_no_damage(client, bucket, tmp_path, form):
    (tmp_path / "a.txt").write_bytes(bytes(3000))
    (tmp_path / "empty").mkdir()
    long = "c" * 200 + ".txt"
    for name in "b.txt", long:
        os.link(tmp_path / "a.txt", tmp_path / name)
    for blocks in 1, 20, 126, 2048:
        command = ["tar", "-cf-", f"-b{blocks}", f"--format={form}", "a.txt", "b.txt", "empty", long]
        client.write(f"{bucket}/{blocks}.tar", subprocess.check_output(command, cwd=tmp_path))
    client.write(f"{bucket}/none.tar", tar([]))
    with pytest.warns(match="^2 shards end with zeros .*/126.tar"):
        assert len(Dataset(bucket, shards=True, client=client)) == 12


def test_no_data_is_left_out_silently(client, bucket):
    good = tar((f"{key}.txt", b"1" * 512) for key in KEYS[:99])
    client.write(f"{bucket}/0.tar", good[:4096].ljust(len(good), b"\0")), client.write(f"{bucket}/d/", b"content")
    with pytest.warns(match="markers have content .*/d/; 1 shards end with zeros .*/0.tar"):
        Dataset(bucket, shards=True, client=client)


def test_an_error_does_not_pass_for_the_end_of_an_epoch(client, bucket):
    def stop(_):
        raise StopIteration

    plain = filled(client, bucket, False, KEYS[:2])
    stopping, indexing = (Dataset(bucket, client=client, transform=transform) for transform in (stop, lambda _: [].pop()))
    for samples in torch.utils.data.DataLoader(stopping), indexing, DataLoader(plain, collate_fn=stop):
        with pytest.raises(RuntimeError, match="StopIteration|IndexError"):
            list(samples)


def test_a_loop_that_skips_errors_gets_no_short_epoch(client, bucket):
    failures = [OSError("once")]

    def collate(keys):
        if keys == ["001"] and failures:
            raise failures.pop()
        return keys

    batches = iter(loader := DataLoader(filled(client, bucket, False, KEYS[:3]), collate_fn=collate))
    next(batches)
    for error in OSError, RuntimeError:
        with pytest.raises(error, match="once"):
            next(batches)
    loader.load_state_dict(loader.state_dict())
    assert consume([loader]) == KEYS[1:3]


def test_a_changed_dataset_fails_loudly(client, bucket, tmp_path):
    loader = DataLoader(filled(client, bucket, False, KEYS[:6]), 2, num_workers=1)
    Dataset(bucket, client=client, index_dir=tmp_path)
    client.write(f"{bucket}/004", bytes(6000))
    with pytest.raises(weir.ChangedError, match=f"{bucket}/004"):
        list(loader)
    assert loader.state_dict()["position"] == 4
    with pytest.raises(weir.ChangedError, match="the checkpoint"):
        DataLoader(Dataset(bucket, client=client)).load_state_dict(loader.state_dict())
    DataLoader(Dataset(bucket, client=client, index_dir=tmp_path)).load_state_dict(loader.state_dict())
    (anyway := DataLoader(Dataset(bucket, client=client), collate_fn=len, strict=False)).load_state_dict(loader.state_dict())
    assert list(anyway) == [1, 1]
    client.delete(f"{bucket}/001")
    with pytest.raises(FileNotFoundError, match=f"{bucket}/001"):
        list(loader)


@pytest.mark.parametrize("persistent", [False, True])
def test_retries_of_a_failed_pass_leave_no_workers_behind(client, bucket, persistent):
    loader = DataLoader(filled(client, bucket, False, KEYS[:4]), 2, num_workers=1, persistent_workers=persistent)
    client.delete(f"{bucket}/003")
    others, errors = set(multiprocessing.active_children()), []
    for _ in range(2):
        errors.append(pytest.raises(FileNotFoundError, list, loader))
        assert len(set(multiprocessing.active_children()) - others) == persistent
        loader.load_state_dict(loader.state_dict())
    # Later tests fork, and must not inherit the persistent iterator as garbage.
    del loader, errors
    gc.collect()


def run_rank(rank, store, client, bucket):
    os.environ["GLOO_SOCKET_IFNAME"] = "lo"
    dataset, errors = Dataset(bucket, client=client, transform=verified_key), []
    loader = DataLoader(dataset, 2, True)
    torch.distributed.init_process_group("gloo", f"file://{store}", datetime.timedelta(seconds=120), 2, rank)
    keys = consume([loader])
    # A rank with one batch must not wait for the second batch of a rank that waits in a collective.
    for step, _ in enumerate(DataLoader(range(3), uneven=True)):
        if step == 0:
            torch.distributed.barrier()
    for other, seed in (Subset(dataset, range(rank, rank + 6)), 0), (dataset, rank):
        try:
            list(DataLoader(other, 2, True, seed=seed))
        except (weir.ChangedError, ValueError) as error:
            errors.append(type(error).__name__)
    if rank == 0:
        weir._ranks.ALONE_SECONDS = 0
        for alone in DataLoader(Subset(dataset, range(8)), 2), loader.batch_sampler:
            with pytest.raises(RuntimeError, match="only 1 began.*dispatch_batches"):
                list(alone)
    torch.distributed.barrier()
    return keys, errors, os.fstat(dataset._index.fileno()).st_ino


def test_ranks_share_one_index_and_notice_their_differences(client, bucket, tmp_path):
    filled(client, bucket, False, KEYS[:9])
    with multiprocessing.get_context("fork").Pool(2) as pool:
        keys, errors, inodes = zip(*pool.starmap(run_rank, [(rank, tmp_path / "store", client, bucket) for rank in (0, 1)]), strict=True)
    assert (sorted(sum(keys, [])), sorted(sum(errors, [])), len(set(inodes))) == (KEYS[:9], ["ChangedError", "ValueError"], 1)


@pytest.fixture
def attempt(monkeypatch):
    """Makes this process a newly started rank. All its ranks have one store, as the attempts of torchrun do."""
    from torch.testing._internal.distributed import fake_pg  # noqa: F401

    store = torch.distributed.HashStore()

    def start(rank, ranks=2):
        if torch.distributed.is_initialized():
            torch.distributed.destroy_process_group()
        torch.distributed.init_process_group("fake", store=store, rank=rank, world_size=ranks)
        weir._ranks._passes.clear()

    monkeypatch.setattr(weir._ranks, "ALONE_SECONDS", 0)
    monkeypatch.setattr(weir._ranks, "LATE_SECONDS", 0)
    yield start
    torch.distributed.destroy_process_group()


def test_a_restarted_rank_is_compared_only_with_live_ranks(attempt):
    def begun(rank, state=None):
        attempt(rank)
        loader = DataLoader(range(64), 2, True)
        if state:
            loader.load_state_dict(state)
        consume([batches := iter(loader)], 5)
        return batches, loader.state_dict()

    _, state = begun(0)
    begun(1)
    for rank in 1, 0:
        resumed, _ = begun(rank, state)
        assert len(list(resumed)) == 6
    resumed, _ = begun(0, state)
    begun(1)
    with pytest.raises(ValueError, match="the same state"):
        list(resumed)


@pytest.mark.parametrize("is_pinned", [False, True])
def test_a_pass_ends_only_if_all_ranks_have_begun_it(attempt, is_pinned):
    options = {"fingerprint": DataLoader(range(9)).state_dict()["fingerprint"]} if is_pinned else {}
    for rank, arrived in (0, 1), (0, 1), (1, 2):
        attempt(rank, 3)
        assert consume([DataLoader(range(9), rank=0, world_size=1, **options)]) == list(range(9))
        with pytest.raises(RuntimeError, match=f"only {arrived} began.*rank=0 and world_size=1"):
            consume([DataLoader(range(9), **options)], 3)
    attempt(2, 3)
    assert consume([DataLoader(range(9), **options)]) == [2, 5, 8]


@pytest.mark.parametrize("shape", [(1, 2), (2, 2)])
def test_a_job_with_subgroups_must_name_its_data_parallel_ranks(attempt, shape):
    attempt(1, shape[0] * shape[1])
    torch.distributed.new_group()
    assert consume([DataLoader(range(8))], 1) == [1]
    mesh = torch.distributed.init_device_mesh("cpu", shape, mesh_dim_names=("data", "tensor"))["data"]
    for batches in (loader := DataLoader(range(8))), loader.batch_sampler, loader.sampler:
        with pytest.raises(ValueError, match="data-parallel rank and world_size"):
            next(iter(batches))
    assert consume([DataLoader(range(8), rank=mesh.get_local_rank(), world_size=mesh.size())]) == list(range(0, 8, shape[0]))


def test_ranks_with_different_generators_need_a_seed(attempt):
    passes, fingerprint = [], DataLoader(range(16)).state_dict()["fingerprint"]
    for rank in 0, 1:
        attempt(rank)
        generator = torch.Generator().manual_seed(rank)
        passes.append(iter(DataLoader(range(16), 1, True, generator=generator, rank=rank, world_size=2, fingerprint=fingerprint)))
        consume(passes[-1:], 2)
    with pytest.raises(ValueError, match="pass one seed"):
        list(passes[0])


def outlast_rank_0(rank, port, dataset, has_ended):
    os.environ["GLOO_SOCKET_IFNAME"] = "lo"
    torch.distributed.init_process_group("gloo", f"tcp://127.0.0.1:{port}", datetime.timedelta(seconds=120), 2, rank)
    batches = iter(loader := DataLoader(dataset, 8))
    keys = consume([batches], 2)
    torch.distributed.barrier()
    assert rank == 0 or has_ended.wait(120) and len(keys + consume([batches])) == len(consume([loader])) == 50


def test_a_rank_may_outlast_the_host_of_the_store(dataset):
    context, port = multiprocessing.get_context("fork"), free_port()
    has_ended = context.Event()
    ranks = [context.Process(target=outlast_rank_0, args=(rank, port, dataset, has_ended)) for rank in (0, 1)]
    for process in ranks:
        process.start()
    for process in ranks:
        process.join(120)
        has_ended.set()
    assert [process.exitcode for process in ranks] == [0, 0]


def test_read_into_takes_any_dtype(client, bucket):
    client.write(f"{bucket}/weights", body := bytes([0, 1, 1] * 40))
    for dtype, shape in itertools.product([torch.bfloat16, torch.float8_e4m3fn, torch.complex64, torch.bool], [(), (0,), (2, 3)]):
        tensor = torch.empty(shape, dtype=dtype, requires_grad=dtype == torch.bfloat16)
        assert client.read_into(f"{bucket}/weights", tensor, offset=1) == tensor.nbytes
        assert bytes(tensor.untyped_storage()) == body[1:1 + tensor.nbytes]
    with pytest.raises(ValueError, match="contiguous"):
        client.read_into(f"{bucket}/weights", torch.empty(2, 3).T)


def join(site):
    seeds = [re.search(r'intra_control = "(.*)"', node.config.read_text())[1] for node in site.nodes]
    node = Member(site.base / "joiner", "target", seeds, site.base / "secret", (free_port(), free_port()), **site.options)
    (node.state / "token.key").touch(0o600)
    (node.state / "token.key").write_text(TOKEN_KEY)
    site.nodes.append(node)
    node.start()
    until("the join", lambda: site.run("ls", "--endpoint", node.url).returncode == 0)


@pytest.mark.parametrize("shards", [False, True])
def test_an_epoch_beside_a_killed_host_a_join_and_a_resume(scratch, shards):
    with Site(scratch("python-losses")) as site:
        bucket = "ais://" + site.bucket("ec.enabled=true", "ec.data_slices=1", "ec.parity_slices=1")
        client = weir.Client(credentials=site.credentials("root"))
        before = job(filled(client, bucket, shards), 2, 2, num_workers=1)
        running = list(map(iter, before))
        seen = consume(running, 2)
        site.nodes[0].kill9()  # It is also the endpoint.
        seen += consume(running, 10)
        join(site)
        seen += consume(running, 6)
        client = pickle.loads(pickle.dumps(client))  # As in a spawned worker.
        after = job(Dataset(bucket, shards=shards, client=client, transform=verified_key), 3, 3)
        for loader in after:
            loader.load_state_dict(before[1].state_dict())
        assert sorted(seen + consume(after)) == KEYS
