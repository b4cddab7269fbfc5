"""Large tars of samples whose content follows from their names, and a cheap client of the AIS API for them."""

import http.client
import json
import random
import time
import urllib.parse

NOISE = random.Random(0).randbytes(1 << 20)
END = bytes(1024)


def sample(name, size):
    """The content of a sample."""
    return (name.encode() + NOISE[:size])[:size]


def tar(names, size):
    """A tar of samples of one size, in pieces. `tarfile` would take minutes for millions of headers."""
    rest = b"0000644\0" + b"0000000\0" * 2 + b"%011o\0" % size + b"%011o\0" % 0
    after = b"0".ljust(101, b"\0") + b"ustar\x0000".ljust(255, b"\0")
    known, padding, piece = sum(rest) + sum(after) + 8 * ord(" "), bytes(-size % 512), []
    for name in names:
        raw = name.encode()
        piece += raw.ljust(100, b"\0"), rest, b"%06o\0 " % (known + sum(raw)), after, sample(name, size), padding
        if len(piece) * (size + 512) > 6 << 20:
            yield b"".join(piece)
            piece = []
    yield b"".join([*piece, END])


def tar_bytes(count, size):
    return count * (512 + size + -size % 512) + len(END)


def members(body):
    """Names and contents of the regular files of a complete tar. Names have at most 100 bytes."""
    at = 0
    while body[at]:
        size = int(body[at + 124 : at + 135], 8)
        if body[at + 156] == ord("0"):
            yield body[at : at + 100].rstrip(b"\0").decode(), body[at + 512 : at + 512 + size]
        at += 512 + size + -size % 512
    assert body[at : at + len(END)] == END


class Refused(Exception):
    """The server answered with an error."""


class Bucket:
    """A bucket behind one gateway. It follows redirects and keeps its connections, so use it in one thread."""

    def __init__(self, url, name, provider="ais"):
        self.url, self.name, self.provider, self.connections = url, name, provider, {}

    def again(self):
        """The same bucket for another thread."""
        return Bucket(self.url, self.name, self.provider)

    def _send(self, method, url, body, headers):
        to = urllib.parse.urlsplit(url)
        if to.netloc not in self.connections:
            self.connections[to.netloc] = http.client.HTTPConnection(to.netloc, timeout=300)
        connection = self.connections[to.netloc]
        connection.request(method, f"{to.path}?{to.query}", body, headers)
        return connection.getresponse()

    def ask(self, method, path, body=None, headers=None, stream=None, **query):
        """The answer, still unread. A `stream` is a body that goes to the target of the redirect alone."""
        headers = dict(headers or {})
        if isinstance(body, dict):
            body, headers["Content-Type"] = json.dumps(body).encode(), "application/json"
        url = f"{self.url}/v1/{path}?" + urllib.parse.urlencode({"provider": self.provider, **query})
        answer = self._send(method, url, body, {} if stream else headers)
        if stream or answer.getheader("Location"):
            answer.read()
            answer = self._send(method, answer.getheader("Location", url), stream or body, headers)
        if answer.status >= 400:
            raise Refused(answer.status, answer.read())
        return answer

    def act(self, method, action, value=None, **options):
        return self.ask(method, f"buckets/{self.name}", {"action": action, "value": value}, **options).read()

    def create(self):
        self.act("POST", "create-bck", {"ec": {"enabled": False}, "mirror": {"enabled": False}})
        return self

    def destroy(self):
        self.act("DELETE", "destroy-bck")

    def put(self, name, body, **options):
        self.ask("PUT", f"objects/{self.name}/{name}", body, **options).read()

    def put_tar(self, name, names, size):
        self.put(name, None, headers={"Content-Length": tar_bytes(len(names), size)}, stream=tar(names, size))

    def append(self, name, member, body):
        self.put(name, body, headers={"Ais-Pine": "1"}, archpath=member)

    def get(self, name, **query):
        return self.ask("GET", f"objects/{self.name}/{name}", **query).read()

    def batch(self, items, **fields):
        """The unread answer to a streamed batch. An item is a name, or a shard and a member."""
        items = [{"objname": i} if isinstance(i, str) else {"objname": i[0], "archpath": i[1]} for i in items]
        return self.ask("GET", f"ml/moss/{self.name}", {"in": items, "strm": True, "coer": True, "onob": True, **fields})

    def names(self, flags=0):
        found, token = [], ""
        while True:
            wanted = {"props": "name", "flags": str(flags), "continuation_token": token}
            page = json.loads(self.act("GET", "list", wanted))
            found += [entry["name"] for entry in page["entries"] or []]
            if not (token := page["continuation_token"]):
                return found

    def wait(self, job):
        while not json.loads(self.ask("GET", "cluster", {"id": job}, what="status").read())["end_time"]:
            time.sleep(0.05)

    def index(self):
        self.wait(self.act("POST", "index-shard", {}).decode())

    def sort(self, template, to, **fields):
        """Starts to shuffle shards of this bucket into the bucket `to`, and returns the ID of the job."""
        # AIS 5.0 fails to choose a sorter by itself.
        spec = {"input_bck": {"name": self.name, "provider": "ais"}, "output_bck": {"name": to.name, "provider": "ais"},
                "input_format": {"template": template}, "input_extension": ".tar", "output_format": "out-{00000..99999}",
                "algorithm": {"kind": "shuffle", "seed": "7"}, "dsorter_type": "dsort_general", **fields}
        return self.ask("POST", "sort", spec).read().decode()

    def phases(self, job):
        """The metrics of a sort at each target."""
        return [part["Metrics"] for part in json.loads(self.ask("GET", "sort", uuid=job).read()).values()]

    def sorted(self, job):
        while True:
            parts = self.phases(job)
            assert not any(part.get("aborted") for part in parts), [part.get("errors") for part in parts]
            if all(part["shard_creation"]["finished"] for part in parts):
                return
            time.sleep(0.05)
