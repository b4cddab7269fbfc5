"""The hub hides the hashes of a gated repository from callers that may not read it. No other caller gets that answer."""

import contextlib
import hashlib
import json
import re
import shutil

import pytest
from harness import disks
from harness.cluster import Cluster
from harness.hub import LARGE_BYTES_MIN, PAGE_ROWS, Hub
from harness.tier import ask
from harness.wire import once

SHARDS = {f"shard-{number}": bytes([number]) * LARGE_BYTES_MIN for number in range(3)}
HASHES = {path: hashlib.sha256(body).hexdigest() for path, body in SHARDS.items()}


class Site:
    """Two hosts whose origin has no token. The hub accepts `hf_ann`."""

    def __init__(self, base):
        self.hub = Hub()
        auth = {"tokens": True, "trusted_networks": [{"network": "127.0.0.0/8", "user": "lab", "access": "read"}]}
        self.cluster = Cluster(base, hosts=2, token_key="a key for the tokens of this test", mountpaths=1, auth=auth)
        self.hub.name_in(*self.cluster.nodes)

    @contextlib.contextmanager
    def running(self):
        self.cluster.start()
        self.admin = self.cluster.nodes[0].token()
        yield self
        self.cluster.stop()
        self.hub.shutdown()

    def add(self, name, kind="models", others=()):
        """Returns the commit."""
        return self.hub.add(name, dict.fromkeys(others, b"x") | SHARDS, kind, tokens={"hf_ann"}).branches["main"]

    def hf(self, node, method, path, token, body=None):
        return once(self.cluster.nodes[node].port, method, f"/v1/hf/{path}", body, [("Authorization", f"Bearer {token}")])

    def ais(self, method, path, body=None):
        body, headers = body and json.dumps(body).encode(), [("Authorization", f"Bearer {self.admin}")]
        answer = ask(self.cluster.nodes[0].port, method, f"/v1/{path}?provider=ais&namespace=@hf", body, headers)
        assert answer.status == 200, answer.body
        return answer.body

    def file(self, bucket, name):
        """The file of a cached object."""
        paths = (node.mountpaths[0] / "@ais/@hf" / bucket / "%ob" / name for node in self.cluster.nodes)
        return next(path for path in paths if path.exists())

    def expect_hashes(self, node, kind, name, commit):
        """Each route that has hashes gives the true ones to an accepted caller."""
        top = name if kind == "models" else f"{kind}/{name}"
        for method in ("HEAD", "GET"):
            etags = {path: self.hf(node, method, f"{top}/resolve/{commit}/{path}", "hf_ann").header("etag") for path in SHARDS}
            assert etags == {path: f'"{digest}"' for path, digest in HASHES.items()}
        form = "&".join(f"paths={path}" for path in SHARDS).encode()
        for method, call, body in (("GET", "tree/{}", None), ("POST", "paths-info/{}", form), ("GET", "tree/{}?expand=1&limit=2000", None),
                                   ("POST", "paths-info/{}", form + b"&expand=true")):
            rows = json.loads(self.hf(node, method, f"api/{kind}/{name}/{call.format(commit)}", "hf_ann", body).body)
            assert {row["path"]: row["lfs"]["oid"] for row in rows if "lfs" in row} == HASHES
        files = json.loads(self.hf(node, "GET", f"api/{kind}/{name}", "hf_ann").body)["siblings"]
        assert {file["rfilename"]: file["lfs"]["sha256"] for file in files if "lfs" in file} == HASHES


@pytest.fixture(scope="module")
def site(scratch):
    with Site(scratch("hidden-hashes")).running() as site:
        yield site


@pytest.fixture
def site_of_files(scratch):
    """On a disk below 128 MiB, each cached object has a file, as in earlier releases."""
    site = Site(scratch("hidden-hashes-files"))
    with contextlib.ExitStack() as mounted:
        for node in site.cluster.nodes:
            node.mountpaths[0].rmdir()
            mounted.enter_context(disks.memory(node.mountpaths[0], "120m"))
        yield mounted.enter_context(site.running())


@pytest.mark.parametrize("name, kind, others, first", [
    ("org/file", "models", 0, "org/file/resolve/{}/shard-0"),
    ("org/info", "models", 0, "api/models/org/info/revision/{}"),
    ("org/rows", "datasets", 0, "api/datasets/org/rows/tree/{}"),
    ("org/expanded", "models", 0, "api/models/org/expanded/tree/{}?expand=true"),
    ("org/pages", "models", PAGE_ROWS, "api/models/org/pages/tree/{}"),
])
def test_a_caller_without_an_accepted_token_spoils_no_hash(site, name, kind, others, first):
    commit = site.add(name, kind, map(str, range(others)))
    for node in range(2):
        assert site.hf(node, "GET", first.format(commit), site.admin).status == 403
    for node in range(2):
        site.expect_hashes(node, kind, name, commit)


def test_a_listing_has_no_hidden_hash(site):
    site.add("org/listed")
    listing = site.ais("GET", "buckets/models", {"action": "list", "value": {"prefix": "org/listed/", "props": "name,checksum,custom"}})
    assert [entry["name"] for entry in json.loads(listing)["entries"]] == [f"org/listed/{path}" for path in SHARDS]
    assert b"**" not in listing


@pytest.mark.root
def test_cached_documents_with_hidden_hashes_are_replaced(site_of_files):
    """Release 9bec2aef kept such documents. The test has them cached as files of a repository, and copies these into place."""
    site = site_of_files
    commits = {f"org/kept-{number}": site.add(f"org/kept-{number}") for number in range(4)}
    spoiled = {}
    for name, commit in commits.items():
        site.expect_hashes(0, "models", name, commit)
        for document in (f"models/{name}@{commit}/tree", f"models/{name}@{commit}/info"):
            spoiled[document] = re.sub(b"[0-9a-f]{64}", b"*" * 64, site.ais("GET", f"objects/api/{document}"))
    site.hub.add("org/spoiled", {str(number): content for number, content in enumerate(spoiled.values())})
    for number in range(len(spoiled)):
        site.ais("GET", f"objects/models/org/spoiled/{number}")
    site.cluster.stop()
    for number, document in enumerate(spoiled):
        shutil.copy2(site.file("models", f"org/spoiled/{number}"), site.file("api", document))
    site.cluster.start()
    assert {document: site.ais("GET", f"objects/api/{document}") for document in spoiled} == spoiled
    for number, (name, commit) in enumerate(commits.items()):
        # Two trees are first read by their owner, and two through its peer.
        owner = int(site.file("api", f"models/{name}@{commit}/tree").is_relative_to(site.cluster.nodes[1].base))
        site.expect_hashes((owner + number) % 2, "models", name, commit)
    assert not any(b"*" in site.ais("GET", f"objects/api/{document}") for document in spoiled)
