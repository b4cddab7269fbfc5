"""While one of three hosts is killed, frozen or without its only disk, boto3 reads and writes a remote bucket through another.

No call fails, and the host serves no overwritten object when it returns. test_gray_failures.py has the hosts that half work.
"""

import contextlib
import io
import json
import signal
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from harness import data, repeats
from harness.losses import until
from harness.minio import direct, minio
from harness.node import weir
from harness.tier import with_ttl
from harness.wire import once

boto3 = pytest.importorskip("boto3")
from boto3.s3.transfer import TransferConfig  # noqa: E402
from botocore.config import Config  # noqa: E402
from botocore.exceptions import BotoCoreError, ClientError, ReadTimeoutError  # noqa: E402

# No request may wait longer. It is the only setting in which the client differs from its defaults.
WAIT_SECONDS = 30
OLD, NEW, IN_PARTS = b"old", b"new", data.content("parts", 5 * data.MIB + 1)
PREFIXES = ("ttl", "immutable")


def target_id(node):
    targets = json.loads(once(node.port, "GET", "/v1/daemon?what=smap").body)["tmap"]
    return next(name for name, target in targets.items() if int(target["public_net"]["daemon_port"]) == node.port)


@contextlib.contextmanager
def killed(node):
    node.kill9()
    yield
    node.launch()


@contextlib.contextmanager
def frozen(node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def without_disk(node):
    """The disk looks unmounted, and returns with all its cached objects."""
    name, identity, aside = target_id(node), node.mountpaths[0] / ".weir/identity", node.base / "identity"
    identity.rename(aside)
    until("the disk is out of service", lambda: "out of service" in node.log())
    yield
    aside.rename(identity)
    weir(node.url, "mountpath", "enable", "--node", name, node.mountpaths[0])


class Client:
    def __init__(self, node, bucket):
        config = Config(read_timeout=WAIT_SECONDS, max_pool_connections=64, retries={"mode": "standard"})
        self.s3 = boto3.client("s3", endpoint_url=node.url, aws_access_key_id="any", aws_secret_access_key="any",
                               region_name="us-east-1", config=config)
        self.bucket, self.timeouts = bucket, []
        # A retry would hide the timeout.
        self.s3.meta.events.register("response-received.s3", self.note_timeout)

    def note_timeout(self, exception, **_):
        if isinstance(exception, ReadTimeoutError):
            self.timeouts.append(str(exception))

    def get(self, key):
        try:
            return self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read()
        except self.s3.exceptions.NoSuchKey:
            return None

    def read(self, key):
        self.s3.head_object(Bucket=self.bucket, Key=key)
        return OLD

    def put(self, key):
        self.s3.put_object(Bucket=self.bucket, Key=key, Body=NEW)
        return NEW

    def upload(self, key):
        config = TransferConfig(multipart_threshold=5 * data.MIB, multipart_chunksize=5 * data.MIB, preferred_transfer_client="classic")
        self.s3.upload_fileobj(io.BytesIO(IN_PARTS), self.bucket, key, Config=config)
        return IN_PARTS

    def copy(self, key, source):
        self.s3.copy_object(Bucket=self.bucket, Key=key, CopySource={"Bucket": self.bucket, "Key": source})
        return NEW

    def delete(self, key):
        self.s3.delete_object(Bucket=self.bucket, Key=key)

    def delete_many(self, key):
        assert not self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": [{"Key": key}]}).get("Errors")


class Job:
    """Its keys are cached at their owners. Each call returns the content that its key has afterwards."""

    def __init__(self, origin, client, via, faulty):
        self.origin, self.client, self.via, self.faulty, self.expected = origin, client, via, faulty, {}

    def key(self, prefix, body=OLD, is_of_faulty=True):
        def fits(key):
            answer = once(self.via.port, "GET", f"/v1/objects/{self.client.bucket}/{key}?provider=aws")
            return answer.header("location", "").startswith(f"{self.faulty.url}/") == is_of_faulty

        key = next(filter(fits, (f"{prefix}-{number}" for number in range(200))))
        if body:
            self.origin.put_object(Bucket=self.client.bucket, Key=key, Body=body)
        # From the second read on, the owner serves an object from memory.
        assert [self.client.get(key) for _ in range(3)] == [body] * 3
        return key

    def calls(self, prefix):
        client, sources = self.client, [self.key(f"{prefix}/source", NEW, is_of_faulty) for is_of_faulty in (True, False)]
        return [
            *((call, self.key(f"{prefix}/{call.__name__}")) for call in (client.read, client.put, client.upload, client.delete,
                                                                         client.delete_many)),
            (client.put, self.key(f"{prefix}/new", None)),
            (client.put, self.key(f"{prefix}/of-another", is_of_faulty=False)),
            *((client.copy, self.key(f"{prefix}/copy{number}"), source) for number, source in enumerate(sources)),
            (client.copy, self.key(f"{prefix}/copy-away", is_of_faulty=False), sources[0]),
        ]

    def run(self, calls):
        """Makes all calls at once, reads each result, and returns the failures."""
        def one(call, key, *more):
            self.expected[key] = call(key, *more)
            assert self.client.get(key) == self.expected[key], "the read differs from the write"

        with ThreadPoolExecutor(len(calls)) as pool:
            running = {call[1]: pool.submit(one, *call) for call in calls}
        return [f"{key}: {done.exception()!r}"[:300] for key, done in running.items() if done.exception()]


@pytest.fixture(scope="module")
def origin(scratch):
    # The pinned boto3 has the short backoff of release 1.45 behind this switch. Its own default waits up to 15 s, and hides failures.
    with minio(scratch) as url, mock.patch("botocore.retries.standard.NEW_RETRIES_ENABLED", True):
        yield url


def first_answer(client, key):
    """A returning host may refuse a read, but its first answer must be right."""
    def answer():
        with contextlib.suppress(BotoCoreError, ClientError):
            return [client.get(key)]

    return until(f"the host serves {key}", answer)[0]


@pytest.mark.parametrize("role", ["leader", pytest.param("follower", marks=pytest.mark.big)])
@pytest.mark.parametrize("fault", [killed, frozen, without_disk])
def test_no_call_fails_and_the_returning_owner_serves_no_old_object(assemble, origin, fault, role):
    bucket = f"{fault.__name__}-{role}".replace("_", "-")
    direct(origin).create_bucket(Bucket=bucket)
    cluster = with_ttl(assemble(bucket, hosts=3, mountpaths=1, origins=[origin]))
    until("all hosts vote", lambda: all(b"\nweir_raft_voters 3\n" in once(node.port, "GET", "/metrics").body for node in cluster.nodes))
    weir(cluster.url, "cluster", "wait", "--timeout", 120)
    weir(cluster.url, "cache", "set", f"s3://{bucket}/immutable/", "--immutable")
    faulty, via, _ = sorted(cluster.nodes, reverse=role == "leader",
                            key=lambda node: b"\nweir_raft_leads 1\n" in once(node.port, "GET", "/metrics").body)
    job, returning = Job(direct(origin), Client(via, bucket), via, faulty), Client(faulty, bucket)
    # The first calls meet the fault before the cluster knows it, and the second ones after the failover.
    waves = [[call for prefix in PREFIXES for call in job.calls(f"{prefix}/{wave}")] for wave in ("first", "second")]
    repeats.expect(repeats.During.KILL)
    with ThreadPoolExecutor(64) as pool, fault(faulty):
        failed = [failure for wave in waves for failure in job.run(wave)]
        assert not failed + job.client.timeouts, f"{len(failed)} calls failed:\n" + "\n".join(failed + job.client.timeouts)
        # These reads already wait when the host returns.
        answers = {key: pool.submit(first_answer, returning, key) for key in job.expected}
    assert [key for key, answer in answers.items() if answer.result() != job.expected[key]] == []
    cluster.wait()
    weir(via.url, "cluster", "wait", "--timeout", 120)
    for client in (Client(node, bucket) for node in cluster.nodes):
        assert [key for key, body in job.expected.items() if client.get(key) != body] == []
    cluster.stop()
