"""The browser and the cluster that the tests share."""

import contextlib
import os
import pathlib
import shutil
import subprocess

import pytest
from console import Console
from harness.authority import Authority
from harness.cluster import Cluster
from harness.nginx import NAME, TRUSTED_PROXIES, nginx
from harness.node import toml
from harness.origin import Origin
from harness.ports import free_port
from harness.team import TOKEN_KEY, Team
from playwright.sync_api import sync_playwright

# The browser shall speak to this host alone.
QUIET = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic", "--no-first-run",
         "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
# No client library may ask the metadata service of a cloud for keys or a region.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"


@pytest.fixture(scope="session")
def browser():
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which(os.environ["WEIR_BROWSER"]), args=QUIET)
        yield browser
        browser.close()


@pytest.fixture(scope="session")
def origin():
    origin = Origin()
    yield origin
    origin.stop()


@contextlib.contextmanager
def provider(authority, console):
    """Yields the section of a node's configuration for a running OpenID provider."""
    command = ["node", pathlib.Path(__file__).with_name("provider.cjs"), authority.base, console]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            issuer = next(line.strip() for line in process.stdout if line.startswith("https://"))
            fields = {"issuer": issuer, "audiences": ["weir"], "ca": authority / "ca.pem", "login": {"client_id": "weir"},
                      "users": [{"claim": "email", "is": "ann@example.org", "user": "ann"}]}
            yield "[[auth.providers]]\n" + "".join(f"{key} = {toml(value)}\n" for key, value in fields.items())
        finally:
            process.kill()


@pytest.fixture(scope="session")
def authority(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("authority"))
    authority.sign("node", host=f"IP:127.0.0.1,DNS:{NAME}")
    return authority


@pytest.fixture(scope="session")
def team(tmp_path_factory, origin, authority):
    """Two hosts with HTTPS behind the guide's nginx. `root` administers them, and `ann` has the prefix `ais://home/ann/` alone."""
    base, port = tmp_path_factory.mktemp("cluster"), free_port()
    cluster = Cluster(base, hosts=2, token_key=TOKEN_KEY, origins=[origin.url], authority=authority)
    auth = f"[auth]\ntokens = true\ntrusted_proxies = {toml(TRUSTED_PROXIES)}\n"
    with provider(authority, f"https://127.0.0.1:{port}") as section, pytest.MonkeyPatch.context() as patch:
        for name, value in authority.environment().items():
            patch.setenv(name, value)
        for node in cluster.nodes:
            node.config.write_text(node.config.read_text() + auth + section)
        try:
            cluster.start()
            team = Team(cluster.nodes)
            team.add("ann", "--read", "ais://home/ann/", "--write", "ais://home/ann/")
            team.create("home")
            with nginx(base / "nginx", [node.url for node in cluster.nodes], authority, port) as proxy:
                team.url = proxy.url
                yield team
        finally:
            cluster.stop()


@pytest.fixture
def visit(browser):
    """Opens an address in a new profile of the browser. No page may report an error, or call another site."""
    consoles = []

    def visit(url):
        consoles.append(Console(browser, url))
        return consoles[-1]

    yield visit
    for console in consoles:
        console.page.context.close()
    assert [fault for console in consoles for fault in console.faults] == []


@pytest.fixture
def log_in(visit, team):
    """Opens a view as a user, by that user's key."""

    def log_in(user, view=""):
        console = visit(f"{team.url}/#{view}")
        console.log_in(*team.keys[user])
        return console

    return log_in
