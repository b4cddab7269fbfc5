"""nginx with the configuration of docs/examples/nginx.conf."""

import contextlib
import os
import pathlib
import re
import shutil
import socket
import subprocess
from typing import NamedTuple

from .node import ROOT
from .ports import free_port
from .programs import program
from .readers import wait_for
from .wire import CONTEXTS

# The example's name for the cluster. The certificate of a node with HTTPS must have it.
NAME = "weir.example.com"
# nginx connects from this address, so that nodes can tell it from its clients.
ADDRESS = "127.0.0.9"
TRUSTED_PROXIES = [f"{ADDRESS}/32"]


class Proxy(NamedTuple):
    url: str
    port: int
    access_log: pathlib.Path


def configuration(urls, changes):
    text = (ROOT / "docs/examples/nginx.conf").read_text()
    servers = "".join(f"server {url.partition('://')[2]};\n" for url in urls)
    text, count = re.subn(r"( *server 192\.0\.2\.\d+:8080;\n)+", servers, text)
    assert count == 2
    for old, new in changes.items():
        assert old in text, f"the example lacks {old}"
        text = text.replace(old, str(new))
    return text


@contextlib.contextmanager
def nginx(base, urls, authority, port=None, nodes_ca=None, changes=None):
    """Serves HTTPS with a certificate of `authority` in front of the nodes at `urls`. `changes` replaces texts of the example."""
    base.mkdir(parents=True, exist_ok=True)
    port = port or free_port()
    authority.sign("proxy", host="IP:127.0.0.1,DNS:localhost")
    CONTEXTS[port] = authority.context()
    site = configuration(urls, {
        "listen 443": f"listen 127.0.0.1:{port}",
        "proxy_pass https": f"proxy_bind {ADDRESS}; proxy_pass {urls[0].partition(':')[0]}",
        "/etc/nginx/weir.crt": authority / "proxy.pem",
        "/etc/nginx/weir.key": authority / "proxy.key",
        "/etc/nginx/weir-ca.crt": nodes_ca or authority / "ca.pem",
        "/var/log/nginx/weir.log": base / "access.log",
        **(changes or {}),
    })
    paths = "".join(f"{kind}_temp_path {base / kind};\n" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    user = "user root;" if os.geteuid() == 0 else ""
    (base / "nginx.conf").write_text(f"{user} daemon off; pid {base}/pid; events {{}}\nhttp {{ access_log off;\n{paths}{site}}}\n")
    command = [shutil.which("/usr/sbin/nginx") or program("nginx"), "-c", base / "nginx.conf", "-e", base / "error.log"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        def listens():
            assert process.poll() is None, (base / "error.log").read_text()
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            wait_for(listens)
            yield Proxy(f"https://127.0.0.1:{port}", port, base / "access.log")
        finally:
            process.terminate()
