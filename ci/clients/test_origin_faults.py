"""One program runs directly and through three hosts, while the origin throttles, hangs, resets and answers late.

For each key, the program makes a change that meets the fault, and then a last one. It repeats each call until it is acknowledged.
The key must end with the last change, unless a request that the origin had already received explains another result.
test_other_writers.py compares the answers of an origin without faults.
"""

import contextlib
import dataclasses
import datetime
import itertools
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import repeats
from harness.faulty_origin import FAULTS, FaultyOrigin
from harness.minio import direct, minio
from harness.node import ORIGIN_KEYS
from harness.tier import with_ttl

boto3 = pytest.importorskip("boto3")
obstore = pytest.importorskip("obstore")
pyarrow = pytest.importorskip("pyarrow")
from botocore.config import Config  # noqa: E402
from botocore.exceptions import ClientError  # noqa: E402
from pyarrow import fs  # noqa: E402

KEY, SECRET = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]
# For boto3 and obstore, instead of 60 and 30 s. pyarrow keeps its 3 s, and all three keep their retries.
TIMEOUT_SECONDS = 4
# The origin gets no change for this long before the keys are judged. It exceeds a node's longest backoff.
QUIET_SECONDS = 12
# This limit only ends a test that hangs.
HANG_SECONDS = 180
OLD, FIRST, LAST = b"old", b"the first change", b"the last change"
# An object with the bytes `FIRST`.
SOURCE = "source"


class Boto3:
    def __init__(self, url, bucket):
        config = Config(read_timeout=TIMEOUT_SECONDS, max_pool_connections=100)
        self.s3 = boto3.client("s3", endpoint_url=url, aws_access_key_id=KEY, aws_secret_access_key=SECRET, region_name="us-east-1",
                               config=config)
        self.bucket = bucket

    def put(self, key, body):
        self.s3.put_object(Bucket=self.bucket, Key=key, Body=body)

    def complete(self, key, body):
        upload = {"Bucket": self.bucket, "Key": key}
        upload["UploadId"] = self.s3.create_multipart_upload(**upload)["UploadId"]
        etag = self.s3.upload_part(**upload, PartNumber=1, Body=body)["ETag"]
        self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    def copy(self, key, _):
        self.s3.copy_object(Bucket=self.bucket, Key=key, CopySource={"Bucket": self.bucket, "Key": SOURCE})

    def delete(self, key, _):
        self.s3.delete_object(Bucket=self.bucket, Key=key)

    def delete_many(self, key, _):
        if errors := self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": [{"Key": key}]}).get("Errors"):
            raise OSError(errors)

    def tag(self, key, body):
        self.s3.put_object_tagging(Bucket=self.bucket, Key=key, Tagging={"TagSet": [{"Key": "change", "Value": body.decode()}]})

    def untag(self, key, _):
        self.s3.delete_object_tagging(Bucket=self.bucket, Key=key)

    def state(self, key):
        """The bytes and the tag values of a key, or None."""
        try:
            body = self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read()
        except ClientError as error:
            assert error.response["Error"]["Code"] == "NoSuchKey", error
            return None
        return body, [tag["Value"].encode() for tag in self.s3.get_object_tagging(Bucket=self.bucket, Key=key)["TagSet"]]


class Obstore:
    def __init__(self, url, bucket):
        options = {"allow_http": True, "timeout": datetime.timedelta(seconds=TIMEOUT_SECONDS)}
        self.store = obstore.store.S3Store(bucket, endpoint=url, access_key_id=KEY, secret_access_key=SECRET, region="us-east-1",
                                           client_options=options)

    def put(self, key, body):
        self.store.put(key, body)

    def complete(self, key, body):
        self.store.put(key, body, use_multipart=True)

    def copy(self, key, _):
        self.store.copy(SOURCE, key)

    def delete(self, key, _):
        self.store.delete(key)


class Pyarrow:
    def __init__(self, url, bucket):
        # The number of these threads also limits the connections.
        pyarrow.set_io_thread_count(100)
        self.files = fs.S3FileSystem(endpoint_override=url, access_key=KEY, secret_key=SECRET, region="us-east-1")
        self.bucket = bucket

    def put(self, key, body):
        """pyarrow writes every file as an upload in parts."""
        with self.files.open_output_stream(f"{self.bucket}/{key}") as file:
            file.write(body)

    def copy(self, key, _):
        self.files.copy_file(f"{self.bucket}/{SOURCE}", f"{self.bucket}/{key}")

    def delete(self, key, _):
        with contextlib.suppress(FileNotFoundError):
            self.files.delete_file(f"{self.bucket}/{key}")


# The client, its two changes, and the state after them.
PROGRAMS = [
    *((Boto3, first, "put", (LAST, [])) for first in ("put", "complete", "copy", "delete", "delete_many", "tag")),
    *((Boto3, first, "tag", (OLD, [LAST])) for first in ("tag", "untag")),
    (Boto3, "put", "tag", (FIRST, [LAST])),
    *((Obstore, first, "put", (LAST, [])) for first in ("put", "complete", "copy", "delete")),
    *((Pyarrow, first, "put", (LAST, [])) for first in ("put", "copy", "delete")),
    *((client, "put", "delete", None) for client in (Boto3, Obstore, Pyarrow)),
]


@dataclasses.dataclass
class Run:
    """The program for one key."""

    key: str
    calls: list[Callable]
    expected: tuple | None
    errors: list[str] = dataclasses.field(default_factory=list)
    acknowledged: float = 0

    def run(self):
        deadline = time.monotonic() + HANG_SECONDS
        for call, body in zip(self.calls, (FIRST, LAST), strict=True):
            while not self.succeeds(call, body):
                assert time.monotonic() < deadline, f"{self.key} is never acknowledged: {self.errors[-1]}"
                time.sleep(0.2)
        self.acknowledged = time.monotonic()

    def succeeds(self, call, body):
        try:
            call(self.key, body)
        except Exception as error:
            self.errors.append(repr(error)[:600])
            return False
        return True


class Route:
    """A bucket, and the endpoints through which the program changes it. The two changes of a key use different ones."""

    def __init__(self, origin, bucket, urls, faults):
        self.origin, self.bucket, self.runs = origin, bucket, []
        self.behind = Boto3(f"http://{origin.behind}", bucket)
        direct(f"http://{origin.behind}").create_bucket(Bucket=bucket)
        self.behind.put(SOURCE, FIRST)
        self.clients = {kind: [kind(url, bucket) for url in urls] for kind in (Boto3, Obstore, Pyarrow)}
        for number, ((kind, *calls, expected), fault) in enumerate(itertools.product(PROGRAMS, faults)):
            key, clients = f"{fault}-{kind.__name__}-{'-then-'.join(calls)}-{number}", self.clients[kind]
            self.behind.put(key, OLD)
            origin.keys[f"{bucket}/{key}"].fault = fault
            self.runs.append(Run(key, [getattr(clients[(number + at) % len(urls)], call) for at, call in enumerate(calls)], expected))

    def run(self, run):
        try:
            run.run()
        finally:
            self.origin.release(f"{self.bucket}/{run.key}")

    def wrong_keys(self):
        for run in self.runs:
            key = self.origin.keys[f"{self.bucket}/{run.key}"]
            assert key.first_change, f"{run.key} has met no fault"
            arrived, line, fault = key.effects[-1]
            if fault == "delayed" and arrived < run.acknowledged:
                continue
            states = [client.state(run.key) for client in (self.behind, *self.clients[Boto3])]
            if states != [run.expected] * len(states):
                yield (f"{run.key}: expected {run.expected}, got {states} at the origin and the endpoints. The last effect is "
                       f"of {line}, which arrived {arrived - run.acknowledged:+.1f} s from the last acknowledgement")


@pytest.fixture(scope="module")
def origin(scratch):
    with minio(scratch) as url, FaultyOrigin(url) as origin:
        yield origin


@pytest.fixture(scope="module")
def hosts(assemble, origin):
    return [node.url for node in with_ttl(assemble("origin-faults", hosts=3, mountpaths=1, origins=[origin.url])).nodes]


def run_both(origin, hosts, name, faults):
    """Runs the program on both routes at once, and checks the end of each key."""
    repeats.expect(repeats.During.KILL)
    routes = Route(origin, f"{name}-direct", [origin.url], faults), Route(origin, f"{name}-weir", hosts, faults)
    began = time.monotonic()
    with ThreadPoolExecutor(2 * len(routes[0].runs)) as pool:
        for running in [pool.submit(route.run, run) for route in routes for run in route.runs]:
            running.result()
    for route in routes:
        last, errors = max(run.acknowledged for run in route.runs), sum(len(run.errors) for run in route.runs)
        print(f"{route.bucket}: all calls acknowledged after {last - began:.0f} s, with {errors} errors")
    deadline = time.monotonic() + HANG_SECONDS
    while (left := origin.last_change + QUIET_SECONDS - time.monotonic()) > 0:
        assert time.monotonic() < deadline, "the origin still gets changes, although all clients have ended"
        time.sleep(left)
    for route in routes:
        wrong = list(route.wrong_keys())
        assert not wrong, f"{len(wrong)} of {len(route.runs)} keys of {route.bucket}:\n" + "\n".join(wrong)
    return routes


def test_one_faulty_request_undoes_no_write_and_fails_no_call_that_succeeds_directly(origin, hosts):
    directly, through_weir = run_both(origin, hosts, "once", [fault for fault in FAULTS if fault != "throttled"])
    pairs = zip(directly.runs, through_weir.runs, strict=True)
    failed = [f"{run.key}: {run.errors}" for model, run in pairs if run.errors and not model.errors]
    assert not failed, "\n".join(failed)


def test_throttling_undoes_no_write(origin, hosts):
    """Whether a client's retries outlast the throttling depends on their jitter, so the errors are not compared."""
    run_both(origin, hosts, "throttled", ["throttled"] * 2)
