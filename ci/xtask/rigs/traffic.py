"""Clients that go on reading and writing while a test changes the cluster."""

import contextlib
import hashlib
import io
import threading
import time

from boto3.s3.transfer import TransferConfig


def content(key):
    return hashlib.shake_128(key.encode()).digest(20_000)


class Traffic:
    """A thread for each bucket, by default a protected and a remote one. Its round writes and reads an object, and reads an old one."""

    def __init__(self, client, buckets=("results", "datasets")):
        self.client, self.buckets, self.written = client, buckets, []

    def put(self, bucket, key):
        self.client.put_object(Bucket=bucket, Key=key, Body=content(key))
        self.written.append((bucket, key))

    def put_in_parts(self, bucket, key):
        self.client.upload_fileobj(io.BytesIO(content(key)), bucket, key, Config=TransferConfig(multipart_threshold=1))
        self.written.append((bucket, key))

    def check(self, bucket, key):
        assert self.client.get_object(Bucket=bucket, Key=key)["Body"].read() == content(key), f"{bucket}/{key}"

    def check_all(self):
        for bucket, key in self.written:
            self.check(bucket, key)

    @contextlib.contextmanager
    def during(self, event, writes=True):
        """Fails if a call has failed meanwhile, or if an object is lost afterwards."""
        failures, times, is_over = [], [], threading.Event()

        def rounds(bucket):
            while not is_over.wait(0.3):
                key, begun = f"{event}/{len(times)}-{bucket}", time.monotonic()
                try:
                    if writes:
                        self.put(bucket, key)
                        self.check(bucket, key)
                    old = [one for one in self.written if one[0] == bucket]
                    self.check(*old[len(times) % len(old)])
                except Exception as error:  # noqa: BLE001
                    failures.append(f"{time.strftime('%X')} {bucket}/{key}: {error!r}")
                times.append(time.monotonic() - begun)

        threads = [threading.Thread(target=rounds, args=[bucket]) for bucket in self.buckets]
        began = time.monotonic()
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            is_over.set()
            for thread in threads:
                thread.join()
            print(f"\n{event}: {time.monotonic() - began:.0f} s, {len(failures)} of {len(times)} rounds failed, "
                  f"the longest took {max(times, default=0):.1f} s", *failures, sep="\n")
        assert times and not failures
        self.check_all()
