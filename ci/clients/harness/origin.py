"""An S3 server of a chosen speed, for what stands behind a node: it counts what it serves and can fail on purpose.

Runs as a process (`Origin`), so that its CPU is measured apart. Objects are made by `/_/make` from a seed, or stored by PUT.
`/_/set` takes `conn` and `total` (bytes/s, 0 = no limit), `delay_ms` (before the first byte of a body), `cut_after`
(bytes of each body after which the connection breaks, -1 = never), `stall_after` (bytes after which it stands still),
`promise` (bytes announced beyond those that come) and `fail` (status of every GET of an object, 0 = none).
Further settings: `keep` (0 = uploads are counted and dropped), `rate` (requests/s beyond which it answers 429), `lose` (1 = the
first answer to each write is lost) and `key_seconds` (life of the keys from `/_/key`; above 0, requests need a valid one).
`hold` = 1 holds the bodies of new GETs until it is 0; with -1, only those that are held already wait.
`far_ms` delays every request. `copies` = 1 allows copies of whole objects. `other_etags` = 1 lists other ETags than GETs have.
`total` and `delay_ms` apply to uploads too. Names that end with `.locked` cannot be deleted in bulk.
`/_/counts` tells, and `/_/reset` forgets, the counts.
"""

import argparse
import asyncio
import bisect
import collections
import datetime
import hashlib
import html
import itertools
import json
import pathlib
import re
import subprocess
import sys
import time
import urllib.parse
from xml.sax.saxutils import escape

if __name__ == "__main__":
    sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from harness import data  # noqa: E402
from harness.node import cpu_seconds  # noqa: E402
from harness.wire import once  # noqa: E402

CHUNK = 128 << 10
DATE = "Tue, 04 Mar 2025 05:06:07 GMT"
DATE_ISO = "2025-03-04T05:06:07.000Z"


class Object:
    """Bytes in memory, or a seed that makes them."""

    def __init__(self, size, seed=None, body=None, version=None, etag=None, crc32=None):
        self.crc32 = crc32
        self.size, self.seed, self.body, self.version, self.etag = size, seed, body, version, etag
        if etag:
            return
        digest = hashlib.md5()
        for at in range(0, size, data.MIB):
            digest.update(self.bytes(at, min(data.MIB, size - at)))
        self.etag = digest.hexdigest()

    def bytes(self, at, n):
        return self.body[at : at + n] if self.seed is None else data.content(self.seed, n, at)


class Names(dict):
    """The objects of a bucket. Their order is kept between changes, or each page of a large bucket would sort it again."""

    order = None

    def __setitem__(self, key, value):
        self.order = None
        super().__setitem__(key, value)

    def pop(self, *arguments):
        self.order = None
        return super().pop(*arguments)

    def update(self, more):
        self.order = None
        super().update(more)

    def following(self, after, prefix):
        if self.order is None:
            self.order = sorted(self)
        start = max(bisect.bisect_right(self.order, after), bisect.bisect_left(self.order, prefix))
        keys = (self.order[at] for at in range(start, len(self.order)))
        return itertools.takewhile(lambda key: key.startswith(prefix), keys)


class State:
    def __init__(self):
        self.buckets, self.gets, self.lists, self.heads, self.sent = {}, {}, 0, 0, 0
        self.conn = self.total = self.delay_ms = self.far_ms = self.delayed = 0
        self.cut_after = self.stall_after = -1
        self.promise = self.fail = self.hold = self.copies = self.other_etags = 0
        self.free_at = 0.0
        self.keep, self.rate, self.lose, self.key_seconds = 1, 0, 0, 0
        self.allowed, self.allowed_at = 0.0, 0.0
        self.uploads, self.lost, self.calls = {}, set(), collections.Counter()

    def turn(self, n):
        """Seconds until `n` more bytes fit into the total bandwidth."""
        if not self.total:
            return 0.0
        now = time.monotonic()
        # Time that a late timer has lost is made up for, or the origin would be slower for one connection than for many.
        self.free_at = max(self.free_at, now - 0.005) + n / self.total
        return self.free_at - now

    def admit(self, headers):
        """Refuses a request with an expired key, or beyond the rate. Bursts of a tenth of a second pass."""
        now = time.time()
        if self.key_seconds and float(headers.get("x-amz-security-token", 0)) < now:
            self.calls["expired"] += 1
            raise Reply(400, "ExpiredToken")
        if self.rate:
            self.allowed, self.allowed_at = min(self.rate / 10, self.allowed + (now - self.allowed_at) * self.rate), now
            if self.allowed < 1:
                self.calls["refused"] += 1
                raise Reply(429, "SlowDown", headers=["Retry-After: 1"])
            self.allowed -= 1

    def counts(self):
        return {"gets": self.gets, "get_total": sum(self.gets.values()), "lists": self.lists, "heads": self.heads,
                "bytes": self.sent, "uploads": len(self.uploads), "calls": self.calls, "delayed": self.delayed}


class Reply(Exception):
    def __init__(self, status, code="", body=None, headers=()):
        super().__init__(code)
        self.status, self.headers = status, list(headers)
        if body is None and code:
            body = f'<?xml version="1.0" encoding="UTF-8"?><Error><Code>{code}</Code><Message>{code}</Message></Error>'
        self.body = (body or "").encode()


async def serve_connection(state, reader, writer):
    try:
        while True:
            try:
                head = await reader.readuntil(b"\r\n\r\n")
            except (asyncio.IncompleteReadError, ConnectionError):
                return
            first, *lines = head.decode("latin-1").split("\r\n")
            method, target, _ = first.split(" ")
            headers = {k.lower(): v.strip() for k, _, v in (line.partition(":") for line in lines if line)}
            if headers.get("expect", "").lower() == "100-continue":
                writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            body = await receive(state, reader, int(headers.get("content-length", 0)), method == "PUT")
            if not await answer(state, writer, method, target, headers, body):
                return
            if headers.get("connection", "").lower() == "close":
                return
    except (ConnectionError, asyncio.CancelledError, asyncio.IncompleteReadError):
        pass
    finally:
        writer.close()


async def receive(state, reader, length, is_upload):
    if not is_upload:
        return await reader.readexactly(length)
    pieces = []
    for at in range(0, length, CHUNK):
        piece = await reader.readexactly(min(CHUNK, length - at))
        if state.keep:
            pieces.append(piece)
        if (wait := state.turn(len(piece))) > 0:
            await asyncio.sleep(wait)
    await asyncio.sleep(state.delay_ms / 1000)
    return b"".join(pieces)


async def answer(state, writer, method, target, headers, body):
    path, _, query = re.sub(r"^http://[^/]*", "", target).partition("?")
    params = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
    try:
        if path.startswith("/_/"):
            raise control(state, path[3:], params)
        state.admit(headers)
        if state.far_ms:
            state.delayed += 1
            await asyncio.sleep(state.far_ms / 1000)
        bucket, _, key = path[1:].partition("/")
        bucket, key = urllib.parse.unquote(bucket), urllib.parse.unquote(key)
        if method == "GET" and key and "tagging" in params:
            raise Reply(200, body="<Tagging><TagSet/></Tagging>")
        if method in ("GET", "HEAD") and key:
            return await serve_object(state, writer, method, bucket, key, headers)
        raise bucket_or_put(state, method, bucket, key, params, headers, body)
    except Reply as r:
        is_write = method == "PUT" or "uploadId" in params
        if state.lose and is_write and target not in state.lost:
            state.lost.add(target)
            return False
        head = [f"HTTP/1.1 {r.status} -", f"Content-Length: {len(r.body)}", "Content-Type: application/xml", *r.headers]
        writer.write("\r\n".join(head).encode() + b"\r\n\r\n" + (b"" if method == "HEAD" else r.body))
        await writer.drain()
        return True


def control(state, what, params):
    if what == "make":
        names = state.buckets.setdefault(params["bucket"], Names())
        if "name" in params:
            name = params["name"]
            made = Object(int(params["size"]), params.get("seed", name), version=params.get("version"), etag=params.get("etag"),
                          crc32=params.get("crc32"))
            names.update({f"{name}{i:08}": made for i in range(int(params["count"]))} if "count" in params else {name: made})
    elif what == "key":
        state.calls["keys"] += 1
        end = int(time.time()) + state.key_seconds
        expiration = datetime.datetime.fromtimestamp(end, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        key = {"AccessKeyId": "temporary", "SecretAccessKey": "secret", "Token": str(end), "Expiration": expiration}
        return Reply(200, body=json.dumps(key))
    elif what == "set":
        for k, v in params.items():
            setattr(state, k, type(getattr(state, k))(float(v)))
    elif what == "reset":
        state.gets, state.lists, state.heads, state.sent = {}, 0, 0, 0
        state.calls.clear()
    return Reply(200, body=json.dumps(state.counts()))


def bucket_or_put(state, method, bucket, key, params, headers, body):
    if not bucket:
        names = "".join(f"<Bucket><Name>{b}</Name><CreationDate>{DATE_ISO}</CreationDate></Bucket>"
                        for b in sorted(state.buckets))
        return Reply(200, body="<ListAllMyBucketsResult><Owner><ID>o</ID></Owner><Buckets>"
                               f"{names}</Buckets></ListAllMyBucketsResult>")
    if method == "PUT" and not key:
        state.buckets.setdefault(bucket, Names())
        return Reply(200)
    if bucket not in state.buckets:
        return Reply(404, "NoSuchBucket")
    if "x-amz-copy-source" in headers:
        if not state.copies or "uploadId" in params:
            return Reply(501, "NotImplemented")
        source_bucket, _, source = urllib.parse.unquote(headers["x-amz-copy-source"]).lstrip("/").partition("/")
        made = state.buckets[bucket][key] = state.buckets[source_bucket][source]
        return Reply(200, body=f'<CopyObjectResult><ETag>"{made.etag}"</ETag><LastModified>{DATE_ISO}</LastModified></CopyObjectResult>')
    state.calls[method] += 1
    if "tagging" in params and method in ("PUT", "DELETE"):
        return Reply(200 if method == "PUT" else 204)
    if method in ("PUT", "POST") and "if-none-match" in headers and key in state.buckets[bucket]:
        return Reply(412, "PreconditionFailed")
    if "uploads" in params or "uploadId" in params:
        return multipart(state, method, state.buckets[bucket], key, params, body)
    if "delete" in params:
        return delete_many(state.buckets[bucket], body)
    if method == "PUT":
        made = state.buckets[bucket][key] = Object(len(body), body=body)
        return Reply(200, headers=[f'ETag: "{made.etag}"'])
    if method == "DELETE":
        state.buckets[bucket].pop(key, None)
        return Reply(204)
    if "location" in params:
        return Reply(200, body="<LocationConstraint/>")
    if "versioning" in params:
        return Reply(200, body="<VersioningConfiguration/>")
    if method == "HEAD":
        return Reply(200, headers=["x-amz-bucket-region: us-east-1"])
    if method == "GET":
        state.lists += 1
        # A node probes the order of any other server, which would add to the count.
        like_aws = ["Server: AmazonS3", "x-amz-bucket-region: us-east-1"]
        return Reply(200, body=listing(state.buckets[bucket], bucket, params, "-1" * state.other_etags), headers=like_aws)
    return Reply(405, "MethodNotAllowed")


def multipart(state, method, names, key, params, body):
    if "uploads" in params:
        upload = f"u{time.monotonic_ns()}"
        state.uploads[upload] = {}
        return Reply(200, body=f"<InitiateMultipartUploadResult><UploadId>{upload}</UploadId></InitiateMultipartUploadResult>")
    parts = state.uploads.get(params["uploadId"])
    if parts is None:
        return Reply(404, "NoSuchUpload")
    if method == "PUT":
        parts[params["partNumber"]] = body
        return Reply(200, headers=[f'ETag: "{data.md5(body)}"'])
    del state.uploads[params["uploadId"]]
    if method == "DELETE":
        return Reply(204)
    state.calls["completed"] += 1
    bodies = [parts[number] for number in re.findall(r"<PartNumber>(\d+)<", body.decode())]
    etag = f"{data.md5(b''.join(hashlib.md5(part).digest() for part in bodies))}-{len(bodies)}"
    names[key] = Object(sum(map(len, bodies)), body=b"".join(bodies), etag=etag)
    return Reply(200, body=f"<CompleteMultipartUploadResult><ETag>&quot;{etag}&quot;</ETag></CompleteMultipartUploadResult>")


def delete_many(names, body):
    results = []
    for key in re.findall(r"<Key>(.*?)</Key>", body.decode()):
        if key.endswith(".locked"):
            results.append(f"<Error><Key>{key}</Key><Code>AccessDenied</Code><Message>locked</Message></Error>")
        else:
            names.pop(html.unescape(key), None)
            results.append(f"<Deleted><Key>{key}</Key></Deleted>")
    return Reply(200, body=f"<DeleteResult>{''.join(results)}</DeleteResult>")


def listing(names, bucket, params, etag_suffix):
    prefix, delimiter = params.get("prefix", ""), params.get("delimiter", "")
    limit = min(int(params.get("max-keys", 1000)), 1000)
    after = max(params.get("continuation-token", ""), params.get("start-after", ""), params.get("marker", ""))
    show = (lambda s: urllib.parse.quote(s)) if params.get("encoding-type") == "url" else escape
    entries, prefixes, last, more = [], [], "", False
    for key in names.following(after, prefix):
        cut = key.find(delimiter, len(prefix)) if delimiter else -1
        item = key if cut < 0 else key[: cut + len(delimiter)]
        if item <= after or (cut >= 0 and prefixes and prefixes[-1] == item) or item == last:
            continue
        if len(entries) + len(prefixes) == limit:
            more = True
            break
        last = item
        if cut >= 0:
            prefixes.append(item)
            continue
        o = names[key]
        entries.append(f"<Contents><Key>{show(key)}</Key><LastModified>{DATE_ISO}</LastModified><ETag>&quot;{o.etag}"
                       f"{etag_suffix}&quot;</ETag><Size>{o.size}</Size><StorageClass>STANDARD</StorageClass></Contents>")
    out = [f"<Name>{bucket}</Name><Prefix>{show(prefix)}</Prefix><MaxKeys>{limit}</MaxKeys>"
           f"<KeyCount>{len(entries) + len(prefixes)}</KeyCount><IsTruncated>{str(more).lower()}</IsTruncated>"]
    if more:
        tag = "NextContinuationToken" if params.get("list-type") == "2" else "NextMarker"
        out.append(f"<{tag}>{show(last) if tag == 'NextMarker' else escape(last)}</{tag}>")
    if params.get("encoding-type") == "url":
        out.append("<EncodingType>url</EncodingType>")
    out += entries + [f"<CommonPrefixes><Prefix>{show(p)}</Prefix></CommonPrefixes>" for p in prefixes]
    return ('<?xml version="1.0" encoding="UTF-8"?><ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">'
            + "".join(out) + "</ListBucketResult>")


def byte_range(text, size):
    """Start and end of a single range; None where the header is to be ignored."""
    if not text or not text.startswith("bytes=") or "," in text:
        return None
    first, _, last = text[6:].partition("-")
    if not first:
        return (max(0, size - int(last)), size) if int(last) and size else Reply(416, "InvalidRange")
    if int(first) >= size:
        return Reply(416, "InvalidRange", headers=[f"Content-Range: bytes */{size}"])
    return int(first), min(size, int(last) + 1 if last else size)


async def serve_object(state, writer, method, bucket, key, headers):
    names = state.buckets.get(bucket)
    if names is None:
        raise Reply(404, "NoSuchBucket")
    o = names.get(key)
    if o is None:
        raise Reply(404, "NoSuchKey")
    tags = [f'ETag: "{o.etag}"', f"Last-Modified: {DATE}", "Accept-Ranges: bytes", "Content-Type: binary/octet-stream"]
    if o.version:
        tags.append(f"x-amz-version-id: {o.version}")
    if headers.get("if-match", f'"{o.etag}"').strip('"') not in (o.etag, "*"):
        raise Reply(412, "PreconditionFailed")
    if headers.get("if-none-match") == "*":
        raise Reply(304)
    part = byte_range(headers.get("range"), o.size)
    if isinstance(part, Reply):
        raise part
    start, end = part or (0, o.size)
    status = 206 if part else 200
    if part:
        tags.append(f"Content-Range: bytes {start}-{end - 1}/{o.size}")
    elif o.crc32:
        tags.append(f"x-amz-checksum-crc32: {o.crc32}")
    if state.fail and method == "GET":
        raise Reply(state.fail, "InternalError")
    length = end - start + (state.promise if method == "GET" else 0)
    head = "\r\n".join([f"HTTP/1.1 {status} -", f"Content-Length: {length}", *tags]).encode() + b"\r\n\r\n"
    if method == "HEAD":
        state.heads += 1
        writer.write(head)
        await writer.drain()
        return True
    name = f"{bucket}/{key}"
    state.gets[name] = state.gets.get(name, 0) + 1
    if state.delay_ms:
        await asyncio.sleep(state.delay_ms / 1000)
    writer.write(head)
    if state.hold > 0:
        while state.hold:
            await asyncio.sleep(0.01)
    return await send_body(state, writer, o, start, end)


async def send_body(state, writer, o, start, end):
    """Sends within both limits; False when the connection is to break."""
    begin, at = time.monotonic(), start
    while at < end:
        n = min(CHUNK, end - at)
        if 0 <= state.cut_after < at + n - start:
            writer.write(o.bytes(at, state.cut_after - (at - start)))
            await writer.drain()
            writer.transport.abort()
            return False
        if 0 <= state.stall_after < at + n - start:
            writer.write(o.bytes(at, state.stall_after - (at - start)))
            await writer.drain()
            while state.stall_after >= 0:
                await asyncio.sleep(0.1)
            writer.transport.abort()
            return False
        wait = state.turn(n)
        if state.conn:
            wait = max(wait, begin + (at + n - start) / state.conn - time.monotonic())
        if wait > 0:
            await asyncio.sleep(wait)
        writer.write(o.bytes(at, n))
        await writer.drain()
        at += n
        state.sent += n
    return state.promise == 0


class Origin:
    """The server as a process."""

    def __init__(self, port=0, also=None, **limits):
        """`also` is an address at which it listens besides loopback."""
        command = [sys.executable, __file__, "--port", str(port), *(["--also", also] if also else [])]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.port = int(self.process.stdout.readline())
        self.set(**limits)

    @property
    def url(self):
        return f"http://127.0.0.1:{self.port}"

    def ask(self, what, **params):
        target = f"/_/{what}?" + urllib.parse.urlencode(params)
        return json.loads(once(self.port, "POST", target).body)

    def make(self, bucket, name=None, size=0, **more):
        self.ask("make", bucket=bucket, **({"name": name, "size": size} if name else {}), **more)

    def set(self, **limits):
        self.ask("set", **limits)

    def counts(self):
        return self.ask("counts")

    def reset(self):
        self.ask("reset")

    def cpu_seconds(self):
        return cpu_seconds(self.process.pid)

    def stop(self):
        self.process.kill()
        self.process.wait()


async def main():
    arguments = argparse.ArgumentParser()
    arguments.add_argument("--port", type=int, default=0)
    arguments.add_argument("--also")
    state = State()
    server = await asyncio.start_server(
        lambda r, w: serve_connection(state, r, w), "127.0.0.1", arguments.parse_args().port, limit=1 << 20, backlog=512
    )
    if also := arguments.parse_args().also:
        await asyncio.start_server(lambda r, w: serve_connection(state, r, w), also, server.sockets[0].getsockname()[1])
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
