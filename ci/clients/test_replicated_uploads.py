"""Open multipart uploads outlive their owner (decision 105), and a retry recognizes its own conditional write."""

import contextlib
import os
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError
from faults import run, site
from gray_calls import Upload
from harness.losses import until

pytestmark = [pytest.mark.root, pytest.mark.big]

DELAYED = ["-p", "ec.enabled=true", "-p", "ec.objsize_limit=-1", "-p", "ec.parity_slices=1", "-p", "write_policy.data=delayed"]
SLICED = ["-p", "ec.enabled=true", "-p", "ec.objsize_limit=0", "-p", "ec.data_slices=2", "-p", "ec.parity_slices=1"]


def copies(at, upload):
    pattern = f"@*/{upload.place['Bucket']}/%mu/{upload.named['UploadId']}"
    return sum(any(host.disk.path.rglob(pattern)) for host in at.hosts)


def listed(s3, bucket):
    return sorted(upload["Key"] for upload in s3.list_multipart_uploads(Bucket=bucket).get("Uploads", []))


@contextlib.contextmanager
def cluster_for(tmp_path, bucket):
    with site(tmp_path) as at:
        leader, via, owner, *_ = at.start_weir([{}] * (4 if bucket == "sliced" else 3))
        if bucket == "sliced":
            leader.weir("create", *SLICED, "ais://sliced")
        leader.weir("cache", "set", "s3://remote", "--write-back")
        yield at, leader, via, owner


@pytest.mark.parametrize("bucket", ["protected", "sliced", "remote"])
def test_uploads_go_on_without_their_owner_and_after_its_return(tmp_path, bucket):
    with cluster_for(tmp_path, bucket) as (at, _, via, owner):
        s3, exclusive = via.s3(), {} if bucket == "remote" else {"IfNoneMatch": "*"}
        *keys, late_key = (owner.owned_key(bucket, f"{number}-") for number in range(5))
        early, completed, aborted, changed = (Upload(s3, bucket, key, Metadata={"step": "7"}) for key in keys)
        etag = early.complete(**exclusive)["ETag"]
        assert (copies(at, early), copies(at, changed), listed(s3, bucket)) == (0, 2, keys[1:])
        with owner.killed():
            completed.finish()
            assert s3.head_object(**completed.place)["Metadata"] == {"step": "7"}
            # Once a remote object is at its origin, only the owner's cached copy names the upload.
            assert bucket == "remote" or early.complete(**exclusive)["ETag"] == etag
            s3.abort_multipart_upload(**aborted.named)
            changed.send(1, os.urandom(5 << 20))
            changed.send(2, b"")
            late = Upload(s3, bucket, late_key)
        owner.ready()
        assert listed(s3, bucket) == [keys[3], late_key]
        until("the sync has ended", lambda: via.metric("weir_replicas_settled") == 1, 120)
        assert [copies(at, upload) for upload in (completed, aborted, changed, late)] == [0, 0, 2, 2]
        with pytest.raises(ClientError, match="NoSuchUpload"):
            aborted.finish()
        assert [part["ETag"] for part in s3.list_parts(**changed.named)["Parts"]] == [etag for etag, _ in changed.parts.values()]
        changed.complete()
        late.finish()
        for upload in early, completed, changed, late:
            upload.get()
        assert (copies(at, changed), copies(at, late), listed(s3, bucket)) == (0, 0, [])


def ask_owner(at, via, method, path, body):
    answer = via.ask(method, path, body)
    if answer.status != 307:
        return answer
    url = urlsplit(answer.header("location"))
    return next(host for host in at.hosts if host.address == url.hostname).ask(method, f"{url.path}?{url.query}", body)


def directory(hosts, upload):
    (found,) = (path for host in hosts for path in host.disk.path.rglob(f"%mu/{upload.named['UploadId']}"))
    return found


@pytest.mark.parametrize("bucket", ["protected", "sliced", "remote"])
def test_a_completed_upload_whose_parts_were_left_does_not_come_back(tmp_path, bucket):
    """An owner that is stopped just after it has stored the object acknowledges the completion, but cannot remove the parts."""
    with cluster_for(tmp_path, bucket) as (at, leader, via, owner):
        s3, key = via.s3(), owner.owned_key(bucket)
        # Once the origin has accepted such an upload, the next one needs no origin.
        Upload(s3, bucket, key).finish()
        still_open, completed = Upload(s3, bucket, key), Upload(s3, bucket, key)
        holders = [host for host in at.hosts if any(host.disk.path.rglob(completed.named["UploadId"]))]
        saved = {directory([host], completed): tmp_path / host.address for host in holders}
        for path, copy in saved.items():
            run("cp", "--archive", path, copy)
        with at.origin_hanging():
            completed.complete()
            owner.kill()
            for path, copy in saved.items():
                run("cp", "--archive", copy, path)
            assert copies(at, completed) == 2
        until("the next owner has the object", lambda: via.ask("HEAD", f"/s3/{bucket}/{key}").status == 200)
        leader.weir("flush", "s3://remote")
        owner.start().ready()
        until("the sync has ended", lambda: via.metric("weir_replicas_settled") == 1, 120)
        assert (copies(at, completed), copies(at, still_open), listed(s3, bucket)) == (0, 2, [key])
        completed.get()


def test_a_returning_owner_completes_no_upload_with_an_outdated_part(tmp_path):
    damages = {
        "corrupt": lambda path: (path / "00001").write_bytes(b"bad"),
        "truncated": lambda path: os.truncate(path / "00001", 1),
        "missing": lambda path: (path / "00001").unlink(),
        "part-record": lambda path: os.setxattr(path / "00001", "user.weir", b"junk"),
        "upload-record": lambda path: os.setxattr(path / "upload", "user.weir", b"junk"),
        "healthy": lambda path: None,
    }
    with site(tmp_path) as at:
        leader, via, owner = at.start_weir()
        uploads = {kind: Upload(via.s3(), "protected", owner.owned_key("protected", kind)) for kind in damages}
        replicas = {kind: directory([leader, via], upload) for kind, upload in uploads.items()}
        with owner.killed():
            for kind, upload in uploads.items():
                upload.send(1, b"new")
                damages[kind](replicas[kind])
        owner.ready()
        until("the sync has ended", lambda: via.metric("weir_replicas_settled") == 1, 240)
        order = b'{"action": "mpt-complete", "value": [{"part-number": 1}]}'
        path = "/v1/objects/protected/{Key}?provider=ais&uploadId={UploadId}"
        got = {kind: ask_owner(at, via, "POST", path.format(**upload.named), order).status for kind, upload in uploads.items()}
        assert got == dict.fromkeys(damages, 404) | {"missing": 400, "healthy": 200}
        uploads["healthy"].get()


def test_an_upload_ends_with_its_last_current_replica(tmp_path):
    with site(tmp_path) as at:
        gateway, owner, holder = at.start_weir([{"role": "both"}, {"role": "target"}, {"role": "target"}])
        begun = (Upload(gateway.s3(), "protected", owner.owned_key("protected", f"{number}-")) for number in range(99))
        shared = (upload for upload in begun if any(holder.disk.path.rglob(upload.named["UploadId"])))
        early, late = next(shared), next(shared)
        with owner.killed():
            for upload in early, late:
                upload.send(1, b"new")
            holder.kill()
            until("both are offline", lambda: gateway.ask("GET", "/v1/daemon?what=smap").body.count(b"silent_since") == 2)
            gateway.weir("cluster", "remove", "--lost", holder.address)

        def complete(upload):
            path = "/v1/objects/protected/{Key}?provider=ais&uploadId={UploadId}".format(**upload.named)
            return ask_owner(at, gateway, "POST", path, b'{"action": "mpt-complete", "value": [{"part-number": 1}]}').status

        until("the upload has ended", lambda: complete(early) == 404)
        owner.ready()
        until("the sync has ended", lambda: gateway.metric("weir_replicas_settled") == 1, 120)
        assert complete(late) == 404 and "in-sync replicas are lost" in owner.log() + gateway.log()


def test_the_damaged_record_of_an_upload_is_repaired(tmp_path):
    with site(tmp_path) as at:
        leader, via, owner = at.start_weir()
        asked, synced, replica, both = (Upload(via.s3(), "protected", owner.owned_key("protected", f"{number}-")) for number in range(4))
        for hosts, uploads in ([owner], [asked, synced, both]), ([leader, via], [replica, both]):
            for upload in uploads:
                os.setxattr(directory(hosts, upload) / "upload", "user.weir", b"junk")
        asked.finish()
        replica.finish()
        with pytest.raises(ClientError, match="InternalError"):
            both.complete()
        both.s3.abort_multipart_upload(**both.named)
        leader.weir("bucket", "props", "set", "ais://protected", "ec.parity_slices=2")
        until("the sync has ended", lambda: via.metric("weir_replicas_settled") == 1, 120)
        assert (copies(at, synced), copies(at, both)) == (3, 0) and "upload {UploadId} is damaged".format(**synced.named) in owner.log()
        synced.finish()
        for upload in asked, synced, replica:
            upload.get()


def test_a_sync_aborts_an_unreplicated_upload_that_cannot_move(tmp_path):
    with site(tmp_path) as at:
        leader, via, owner = at.start_weir()
        leader.weir("create", *DELAYED, "ais://delayed")
        s3, key = via.s3(), owner.owned_key("delayed")
        with owner.killed():
            upload = Upload(s3, "delayed", key)
            os.truncate(directory([leader, via], upload) / "00001", 1)
        owner.ready()
        until("the sync has ended", lambda: via.metric("weir_replicas_settled") == 1, 240)
        assert copies(at, upload) == 0
        with pytest.raises(ClientError, match="NoSuchUpload"):
            upload.complete()


def test_an_append_goes_on_without_its_owner(tmp_path):
    with site(tmp_path) as at:
        _, via, owner = at.start_weir()
        s3, place = via.s3(), {"Bucket": "protected", "Key": owner.owned_key("protected")}

        def ask(query, body):
            answer = ask_owner(at, via, "PUT", f"/v1/objects/protected/{place['Key']}?provider=ais&append_type={query}", body)
            assert answer.status == 200, answer.body
            return answer.header("ais-append-handle", "")

        s3.put_object(**place, Body=b"one ")
        handle = ask("append", b"two ")
        with owner.killed():
            assert s3.get_object(**place)["Body"].read() == b"one "
            handle = ask(f"append&append_handle={handle}", b"three")
            for _ in range(2):
                ask(f"flush&append_handle={handle}", b"")
            assert s3.get_object(**place)["Body"].read() == b"one two three"


def test_an_unreplicated_upload_waits_for_a_stalled_disk(tmp_path):
    with site(tmp_path) as at:
        leader, via, owner = at.start_weir()
        leader.weir("create", *DELAYED, "ais://delayed")
        upload = Upload(via.s3(), "delayed", owner.owned_key("delayed"))
        assert copies(at, upload) == 1
        with owner.disk.frozen():
            upload.s3.put_object(**upload.place, Body=bytes(300_000))
            assert via.ask("GET", "/s3/delayed/{Key}?uploadId={UploadId}".format(**upload.named)).status == 503
        upload.finish()
        upload.get()


def test_the_retry_of_a_conditional_put_succeeds_at_the_next_owner(tmp_path):
    with site(tmp_path) as at:
        _, via, owner = at.start_weir()

        def put(token, body, **request):
            s3 = via.s3()
            s3.meta.events.register("before-send", lambda request, **_: request.headers.update({"amz-sdk-invocation-id": token}))
            return s3.put_object(Bucket="protected", Body=body, **request)["ETag"]

        lock, state = owner.owned_key("protected", "lock-"), owner.owned_key("protected", "state-")
        requests = [{"Key": lock, "IfNoneMatch": "*"}, {"Key": state, "IfMatch": put("first", b"old", Key=state)}]
        etags = [put("mine", b"new", **request) for request in requests]
        with owner.killed():
            assert [put("mine", b"new", **request) for request in requests] == etags
            for request in requests:
                for token, body in ("theirs", b"new"), ("mine", b"two"):
                    with pytest.raises(ClientError, match="PreconditionFailed"):
                        put(token, body, **request)
