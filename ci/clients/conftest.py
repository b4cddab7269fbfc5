"""Options and the servers that tests share."""

import contextlib
import os
import pathlib
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
from harness import pools, repeats  # noqa: E402
from harness.authority import Authority  # noqa: E402
from harness.cluster import Cluster  # noqa: E402
from harness.data import SHORT  # noqa: E402
from harness.node import Node, binary  # noqa: E402
from harness.origin import Origin  # noqa: E402

pytest.register_assert_rewrite("crossings_rows", "harness.datasets")

# No client library may ask the metadata service of a cloud for keys or a region.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
repeats.watch_libraries()
pools.replace_idle_connections()
# The lines about repeated requests, for the end of the run.
REPEATED = []


def pytest_addoption(parser):
    parser.addoption("--s3", help="URL of another S3 server to run the S3 suites against")
    parser.addoption("--s3-keys", default="", help="ID:SECRET for --s3")
    parser.addoption("--ais", help="URL of another AIS gateway to run the SDK suite against")
    parser.addoption("--tls", action="store_true", help="the shared node and cluster speak HTTPS")
    parser.addoption("--rounds", type=int, default=3, help="rounds of kill -9")
    parser.addoption("--scratch", help="directory for nodes' data (default: pytest's own)")


def pytest_collection_modifyitems(config, items):
    # `big` is run by name only: `-m big`, or a test named on the command line.
    if config.getoption("-m") or any("::" in a for a in config.args):
        return
    for item in items:
        if "big" in item.keywords:
            item.add_marker(pytest.mark.skip(reason="marked big: cargo xtask night runs it"))


@pytest.fixture(autouse=True)
def judged_repeats(request):
    """Fails a test that has repeated a request without a good reason, even if it caught the error."""
    yield
    tally = repeats.take()
    if tally.reasons:
        REPEATED.extend([request.node.nodeid, *(f"{count:7} x {reason}" for reason, count in tally.reasons.most_common())])
    if tally.forbidden:
        pytest.fail("\n".join(tally.forbidden[:10]), pytrace=False)


def pytest_terminal_summary(terminalreporter):
    if REPEATED:
        terminalreporter.section("repeated requests")
        terminalreporter.write_line("\n".join(REPEATED))


@pytest.fixture(scope="session")
def scratch(request, tmp_path_factory):
    """A directory for a node."""
    chosen = request.config.getoption("--scratch")

    def make(name):
        if chosen:
            path = pathlib.Path(chosen) / f"{name}-{os.getpid()}"
            path.mkdir(parents=True, exist_ok=True)
            return path
        return tmp_path_factory.mktemp(name)

    return make


@contextlib.contextmanager
def starting(scratch):
    """A function that starts nodes; all are stopped at the end."""
    if not os.access(binary(), os.X_OK):
        pytest.fail(f"{binary()} is not there: build it, or name it in WEIR_BIN")
    nodes = []

    def make(name="node", **options):
        node = Node(scratch(name), **options)
        nodes.append(node)
        node.start()
        return node

    try:
        yield make
    finally:
        for node in nodes:
            if node.process and node.process.poll() is None:
                node.stop()


@contextlib.contextmanager
def assembling(scratch):
    """A function that starts clusters; all are stopped at the end."""
    clusters = []

    def make(name="cluster", **options):
        cluster = Cluster(scratch(name), **options)
        clusters.append(cluster)
        cluster.start()
        return cluster

    try:
        yield make
    finally:
        for cluster in clusters:
            cluster.stop()


# What a module starts ends with it: each process holds I/O buffers for each of its shards, and all of a session together would
# need more memory than a small machine has.
@pytest.fixture(scope="module")
def start(scratch):
    """Starts nodes and stops them at the end of the module."""
    with starting(scratch) as make:
        yield make


@pytest.fixture(scope="module")
def assemble(scratch):
    """Starts clusters and stops them at the end of the module."""
    with assembling(scratch) as make:
        yield make


@pytest.fixture(scope="session")
def secured(request, tmp_path_factory):
    """With --tls: the options of nodes that speak HTTPS and verify the certificates of clients that have one."""
    with pytest.MonkeyPatch.context() as patch:
        if not request.config.getoption("--tls"):
            yield {}
            return
        authority = Authority(tmp_path_factory.mktemp("authority"))
        for variable, value in authority.environment().items():
            patch.setenv(variable, value)
        yield {"authority": authority, "client_auth": "optional"}


@pytest.fixture(scope="session")
def node(scratch, secured):
    """One node without credentials and origin, shared by the suites that leave it usable."""
    with starting(scratch) as make:
        yield make("shared", **secured)


@pytest.fixture(scope="session")
def cluster(scratch, secured):
    """A gateway and three targets without credentials, shared by the suites that leave it usable."""
    with assembling(scratch) as make:
        yield make("shared-cluster", **secured)


@pytest.fixture(scope="session")
def origin():
    server = Origin()
    yield server
    server.stop()


class Other:
    """A server that is not ours to start or to look into."""

    def __init__(self, url):
        self.url, self.port = url, None


@pytest.fixture(scope="session", params=["node", "cluster"])
def ais(request):
    """Where the SDK suite goes: our node, then a gateway of a cluster; or the gateway of --ais."""
    other = request.config.getoption("--ais")
    if other and request.param != "node":
        pytest.skip("another server is one")
    return Other(other) if other else request.getfixturevalue(request.param)


@pytest.fixture
def wire_port(ais):
    """For what is sent byte for byte: one node only, since a gateway redirects."""
    if ais.port is None:
        pytest.skip("does not apply to a cluster: the request is sent byte for byte")
    return ais.port


class S3:
    """Where the S3 suites go: our node at `/` or `/s3`, a target of a cluster, which owns a third of it, or the server of --s3."""

    def __init__(self, url, key, secret):
        self.url, self.key, self.secret = url, key, secret


# The cluster is asked at "/", so the short form leaves that root of the node out.
@pytest.fixture(scope="session", params=["/s3", "cluster"] if SHORT else ["/", "/s3", "cluster"])
def s3(request):
    other = request.config.getoption("--s3")
    if other:
        if request.param != "/":
            pytest.skip("another server has one root")
        key, _, secret = (request.config.getoption("--s3-keys") or "any:anything").partition(":")
        return S3(other, key, secret)
    if request.param == "cluster":
        return S3(request.getfixturevalue("cluster").targets[0].url, "any", "anything")
    url = request.getfixturevalue("node").url
    return S3(url + request.param.rstrip("/"), "any", "anything")
