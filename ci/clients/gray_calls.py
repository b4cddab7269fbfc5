"""The calls of a job during a fault: boto3 reads and overwrites objects at a steady rate, and checks every byte.

The loop is open, so a call that hangs delays no other. Only the writes of one key wait for each other, which orders its versions.
"""

import concurrent.futures
import dataclasses
import time
import zlib

from faults import background
from harness import data

# The bucket of each kind of object. The kind is also the prefix of its keys.
BUCKETS = {"cached": "remote", "cold": "remote", "through": "remote", "back": "remote", "protected": "protected", "plain": "plain"}
# Objects that exist at the origin and never change. Each cold one is read once.
STEADY = ("cached", "cold")
# Keys of each kind. One of three hosts owns none of them in one of 1,500 runs.
KEYS = 18
# Objects for the journal, and objects with a file of their own.
SIZES = (4096, 100_000)
# More than the socket buffers between an owner and a client hold.
DOWNLOAD_BYTES = 24 * data.MIB
# Each round begins one read and one write of each kind.
ROUND_SECONDS = 0.4
ROUNDS_MAX = 3000
CALLS_IN_FLIGHT_MAX = 1000


class WrongBytes(Exception):
    """A read returned bytes that nobody wrote, or a version that was replaced before the read began."""


@dataclasses.dataclass
class Call:
    kind: str
    is_write: bool
    what: str
    began: float
    seconds: float = 0
    retries: int = 0
    error: Exception | None = None
    future: concurrent.futures.Future | None = None

    def __str__(self):
        clock = time.strftime("%T", time.gmtime(self.began))
        return f"{clock} {self.what}, {self.seconds:.1f} s, {self.retries} retries: {self.error!r}"


class Register:
    """An object that is overwritten. Its bytes name its key and version."""

    def __init__(self, kind, number):
        self.place, self.size = {"Bucket": BUCKETS[kind], "Key": f"{kind}/{number}"}, SIZES[number % len(SIZES)]
        self.begun = self.acknowledged = 0
        self.writing = None
        # Versions with a failed attempt, which may take effect at any later time.
        self.uncertain = set()

    def body(self, version):
        head = f"{version:08} {self.place['Key']}".encode()
        return head + data.content("gray", self.size - len(head), zlib.crc32(head))

    def put(self, s3):
        self.begun += 1
        self.uncertain.add(self.begun)
        answer = s3.put_object(**self.place, Body=self.body(self.begun))
        self.acknowledged = self.begun
        if not answer["ResponseMetadata"]["RetryAttempts"]:
            self.uncertain.remove(self.begun)
        return answer

    def get(self, s3):
        oldest = self.acknowledged
        answer = s3.get_object(**self.place)
        body = answer["Body"].read()
        if not body[:8].isdigit() or body != self.body(version := int(body[:8])):
            raise WrongBytes(f"nobody wrote these {len(body)} bytes: {body[:40]}")
        if version < oldest and version not in self.uncertain:
            stale = answer["ResponseMetadata"]["HTTPHeaders"].get("weir-stale")
            raise WrongBytes(f"expected version {oldest} or later, got {version} with Weir-Stale: {stale}")
        return answer


class Upload:
    """A multipart upload that has its first part."""

    def __init__(self, s3, bucket, key, **options):
        self.s3, self.place, self.parts = s3, {"Bucket": bucket, "Key": key}, {}
        self.named = self.place | {"UploadId": s3.create_multipart_upload(**self.place, **options)["UploadId"]}
        self.send(1, data.content(key, 5 * data.MIB))

    def send(self, number, body):
        self.parts[number] = self.s3.upload_part(**self.named, PartNumber=number, Body=body)["ETag"], body

    def complete(self, **conditions):
        parts = [{"PartNumber": number, "ETag": etag} for number, (etag, _) in self.parts.items()]
        return self.s3.complete_multipart_upload(**self.named, MultipartUpload={"Parts": parts}, **conditions)

    def get(self):
        answer = self.s3.get_object(**self.place)
        if answer["Body"].read() != b"".join(body for _, body in self.parts.values()):
            raise WrongBytes("expected the bytes of the parts")
        return answer

    def finish(self):
        self.send(len(self.parts) + 1, data.content("last", SIZES[1]))
        return self.complete()


class Job:
    """Stores its objects when it is created, and makes calls within `running`."""

    def __init__(self, host, kinds):
        self.origin, self.kinds = host.site.origin, kinds
        # A client has one retry quota, which the expected failures of plain objects would use up for all kinds.
        self.s3 = {kind: host.s3() for kind in kinds}
        self.calls, self.downloads, self.uploads, self.rounds = [], [], [], 0
        self.pool = concurrent.futures.ThreadPoolExecutor(CALLS_IN_FLIGHT_MAX)
        self.registers = {kind: [Register(kind, number) for number in range(KEYS)] for kind in kinds if kind not in STEADY}
        for kind, registers in self.registers.items():
            for register in registers:
                register.put(self.s3[kind])
        for kind in STEADY:
            self.origin.make("remote", f"{kind}/", SIZES[1], seed=kind, count=ROUNDS_MAX)
        for number in range(KEYS if "cached" in kinds else 0):
            self._get_steady("cached", number)

    def _get_steady(self, kind, number):
        answer = self.s3[kind].get_object(Bucket="remote", Key=f"{kind}/{number:08}")
        if answer["Body"].read() != data.content(kind, SIZES[1]):
            raise WrongBytes("expected the bytes of the origin")
        return answer

    def store_download(self, kind, key):
        if kind == "cached":
            self.origin.make("remote", key, DOWNLOAD_BYTES, seed="download")
            self.s3[kind].get_object(Bucket="remote", Key=key)["Body"].read()
        else:
            self.s3[kind].put_object(Bucket=BUCKETS[kind], Key=key, Body=data.content("download", DOWNLOAD_BYTES))
        self.downloads.append((kind, key))

    def begin_upload(self, kind, key):
        self.uploads.append((kind, key, Upload(self.s3[kind], BUCKETS[kind], key)))

    def finish_uploads(self):
        for kind, key, upload in self.uploads:
            self._begin(kind, f"PUT {key} in parts", upload.finish)

    def open_downloads(self):
        """Requests the large objects, and returns a function that begins to read their bodies."""
        def finish(answer):
            if answer["Body"].read() != data.content("download", DOWNLOAD_BYTES):
                raise WrongBytes("expected the bytes of the download")
            return answer

        opened = [(kind, key, self.s3[kind].get_object(Bucket=BUCKETS[kind], Key=key)) for kind, key in self.downloads]
        return lambda: [self._begin(kind, f"GET {key}", finish, answer) for kind, key, answer in opened]

    def _begin(self, kind, what, send, *arguments, **options):
        call, began = Call(kind, what.startswith(("PUT", "DELETE")), what, time.time()), time.monotonic()

        def make():
            try:
                answer = send(*arguments, **options)
            except Exception as error:
                call.error, answer = error, getattr(error, "response", None) or {}
            call.seconds, call.retries = time.monotonic() - began, answer.get("ResponseMetadata", {}).get("RetryAttempts", 0)

        call.future = self.pool.submit(make)
        self.calls.append(call)
        return call.future

    def _round(self, number):
        for kind, index in ("cached", number % KEYS), ("cold", number):
            if kind in self.kinds:
                self._begin(kind, f"GET {kind}/{index:08}", self._get_steady, kind, index)
        for kind, registers in self.registers.items():
            read, written = registers[number * 5 % KEYS], registers[number % KEYS]
            self._begin(kind, f"GET {read.place['Key']}", read.get, self.s3[kind])
            if not written.writing or written.writing.done():
                written.writing = self._begin(kind, f"PUT {written.place['Key']}", written.put, self.s3[kind])
            if number % 5 == 0:
                self._begin(kind, f"HEAD {read.place['Key']}", self.s3[kind].head_object, **read.place)
                absent = f"{kind}/absent-{number}"
                self._begin(kind, f"DELETE {absent}", self.s3[kind].delete_object, Bucket=BUCKETS[kind], Key=absent)

    def running(self):
        def loop(ended):
            while not ended.wait(ROUND_SECONDS) and self.rounds < ROUNDS_MAX:
                self._round(self.rounds)
                self.rounds += 1

        return background(loop)

    def drain(self, is_awaited=lambda _: True, seconds=None):
        """Waits for calls that have begun, and returns those that have not ended."""
        calls = list(filter(is_awaited, self.calls))
        concurrent.futures.wait([call.future for call in calls], seconds)
        return [call for call in calls if not call.future.done()]

    def finish(self):
        """Reads every written object once more, which finds a lost write."""
        self.drain()
        for kind, registers in self.registers.items():
            for register in registers:
                self._begin(kind, f"GET {register.place['Key']} at the end", register.get, self.s3[kind]).result()
        for kind, key, upload in self.uploads:
            self._begin(kind, f"GET {key} at the end", upload.get).result()
        self.pool.shutdown()
