"""An issuer of OpenID Connect that signs whatever a test asks for. The console's tests and the rigs have real ones."""

import base64
import http.server
import json
import ssl
import threading
import time

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Provider:
    """Serves its keys over HTTPS, with the certificate `node` of an authority. A string in `documents` is a redirect."""

    def __init__(self, authority):
        self.authority, self.asked, self.documents = authority, [], {}
        asked, documents = self.asked, self.documents

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                asked.append(self.path)
                if isinstance(document := documents.get(self.path, "/"), str):
                    status = b"302 Found" if self.path in documents else b"503 Unavailable"
                    self.wfile.write(b"HTTP/1.1 %s\r\nLocation: %s\r\nContent-Length: 0\r\n\r\n" % (status, document.encode()))
                    return
                body = json.dumps(document).encode()
                self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(authority / "node.pem", authority / "node.key")
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        self.url = f"https://127.0.0.1:{self.server.server_port}"
        documents["/.well-known/openid-configuration"] = {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}
        self.rotate()
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def rotate(self):
        """Replaces the signing key, and keeps its ID."""
        self.key = rsa.generate_private_key(65537, 2048)
        modulus = self.key.public_key().public_numbers().n.to_bytes(256, "big")
        self.documents["/keys"] = {"keys": [{"kty": "RSA", "kid": "1", "n": encoded(modulus), "e": "AQAB"}]}

    def entry(self, **more):
        """An entry of `auth.providers`."""
        return {"issuer": self.url, "ca": self.authority / "ca.pem", "audiences": ["weir"], **more}

    def token(self, key=None, **claims):
        claims = {"iss": self.url, "sub": "4711", "aud": "weir", "exp": int(time.time()) + 3600, **claims}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        return f"{signed}.{encoded((key or self.key).sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"

    def stop(self):
        self.server.shutdown()
        self.server.server_close()
