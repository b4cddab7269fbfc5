"""A certificate authority for tests, made with `openssl`."""

import ssl
import subprocess

CURVE = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-noenc"]


class Authority:
    """A directory with `ca.pem`, and the pairs `node` and `client` that it has signed. `authority / name` is a file's path."""

    def __init__(self, base):
        self.base = base
        # Python 3.13 and newer demand these two extensions of an authority.
        extensions = ["-addext", "basicConstraints=critical,CA:true", "-addext", "keyUsage=critical,keyCertSign"]
        self._request("ca", 3650, *extensions)
        self.sign("node")
        self.sign("client")

    def __truediv__(self, name):
        return self.base / name

    def _request(self, name, days, *words):
        command = ["openssl", "req", "-x509", *CURVE, "-days", str(days), "-subj", f"/CN={name}", *words,
                   "-keyout", f"{name}.key", "-out", f"{name}.pem"]
        subprocess.run(command, cwd=self.base, check=True, capture_output=True)

    def sign(self, name, days=3650, host="IP:127.0.0.1"):
        """Makes the pair `name.pem` and `name.key` for a host, or replaces it."""
        self._request(name, days, "-addext", f"subjectAltName={host}", "-addext", "basicConstraints=critical,CA:false",
                      "-CA", "ca.pem", "-CAkey", "ca.key")

    def section(self, client_auth):
        """The section `tls` of a node's configuration."""
        clients = {} if client_auth == "none" else {"client_auth": client_auth, "client_ca": self / "ca.pem"}
        return {"certificate": self / "node.pem", "key": self / "node.key", **clients}

    def context(self):
        """The settings of a client that trusts this authority and has a certificate of it."""
        context = ssl.create_default_context(cafile=self / "ca.pem")
        context.load_cert_chain(self / "client.pem", self / "client.key")
        return context

    def environment(self):
        """The same for Python, AWS's and AIS's clients, rclone and `weir`. AWS's clients have no variable for a certificate."""
        trusting = ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "AWS_CA_BUNDLE", "AIS_CLIENT_CA", "RCLONE_CA_CERT"]
        files = {"ca.pem": trusting, "client.pem": ["AIS_CRT", "RCLONE_CLIENT_CERT"],
                 "client.key": ["AIS_CRT_KEY", "RCLONE_CLIENT_KEY"]}
        return {variable: str(self / name) for name, variables in files.items() for variable in variables}
