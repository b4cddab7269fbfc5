"""A cluster as `weir init` makes it, to mount from."""

import re
import tempfile

import pytest

from .authority import Authority
from .cluster import Cluster, Member
from .losses import until
from .mount import Mount
from .ports import free_port
from .team import TOKEN_KEY, Team
from .wire import once


class Site(Team):
    """Hosts with HTTPS and keys. Each has a socket for mounts."""

    def __init__(self, base, hosts=3, gateways=0, **more):
        self.base, self.count, self.cache = base, 0, None
        # The path of a socket has at most 107 bytes.
        self.sockets = tempfile.TemporaryDirectory(prefix="weir")
        (base / "ca").mkdir()
        self.options = {"authority": Authority(base / "ca"), "tokens": True, "mountpaths": 1, "shards": 1, "buffers": 64, **more}
        roles = {"gateways": gateways, "targets": hosts} if gateways else {"hosts": hosts}
        self.cluster = Cluster(base, token_key=TOKEN_KEY, **roles, **self.options)
        for node in self.cluster.nodes:
            node.environment = node.environment | {"WEIR_MOUNT_SOCKET": self.socket(node)}
        self.cluster.start()
        self.trust = {"AIS_CLIENT_CA": str(base / "ca/ca.pem")}
        super().__init__(self.cluster.nodes)

    def run(self, *arguments, **more):
        return super().run(*arguments, **self.trust, **more)

    def s3(self, user="root", node=0, *more):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("AWS_CA_BUNDLE", self.trust["AIS_CLIENT_CA"])
            return super().s3(user, node, *more)

    def socket(self, node):
        return f"{self.sockets.name}/{node.port}"

    def add_cache_node(self):
        seed = re.search(r'intra_control = "(.*)"', self.nodes[0].config.read_text())[1]
        self.cache = Member(self.base / "cache", "cache", [seed], self.base / "secret", (free_port(), free_port()), **self.options)
        self.cache.environment = self.cache.environment | {"WEIR_MOUNT_SOCKET": self.socket(self.cache)}
        (self.cache.state / "token.key").write_text(TOKEN_KEY)
        (self.cache.state / "token.key").chmod(0o600)
        self.cache.start()
        until("the cache node", lambda: self.run("ls", "--endpoint", self.cache.url).returncode == 0)

    def bucket(self, *properties):
        self.count += 1
        self.weir("create", f"ais://b{self.count:02}", *(word for pair in properties or ["ec.parity_slices=0"] for word in ("-p", pair)))
        return f"b{self.count:02}"

    def credentials(self, user):
        """A file like the `client.env` of `weir init`."""
        key, secret = self.keys[user]
        path = self.base / f"{user}.env"
        path.write_text(f"export WEIR_ENDPOINT={self.url} AWS_ENDPOINT_URL={self.url}\nexport AWS_CA_BUNDLE={self.base}/ca/ca.pem\n"
                        f"export AWS_ACCESS_KEY_ID={key}\nexport AWS_SECRET_ACCESS_KEY='{secret}'\nunset AWS_SESSION_TOKEN\n")
        return path

    def mount(self, source, *flags, user="root", beside=None, **more):
        self.count += 1
        local = ["--socket", self.socket(beside)] if beside else ["--no-passthrough"]
        source = source if "://" in source else f"ais://{source}"
        return Mount(source, self.base / f"mount{self.count}", "--credentials", self.credentials(user), *local, *flags, **more)

    def metric(self, name, nodes=None, having=""):
        """The sum of a metric over the running nodes, and over its samples with this text in their labels."""
        nodes = nodes or [node for node in [*self.nodes, self.cache] if node and node.runs()]
        bearer = [("Authorization", f"Bearer {self.tokens['root']}")]
        lines = [line for node in nodes for line in once(node.port, "GET", "/metrics", headers=bearer).body.decode().splitlines()]
        return sum(float(line.rsplit(" ", 1)[1]) for line in lines if re.match(f"{name}[ {{]", line) and having in line)

    def requests(self, op):
        return self.metric("weir_client_requests_total", having=f'op="{op}"')

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for node in filter(None, [*self.nodes, self.cache]):
            if node.runs():
                node.kill9()
        self.sockets.cleanup()
