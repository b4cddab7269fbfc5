"""A node as a client of oidc-provider, a certified implementation of OpenID Connect. These tests need no browser."""

import base64
import hashlib
import json
import pathlib
import subprocess
import urllib.error
import urllib.parse
import urllib.request

import pytest
from harness.node import Node
from harness.team import Team

SECRET, VERIFIER = "a secret: with+odd/characters%", "v" * 43


class Site:
    """The provider, and a person who fills in its forms."""

    def __init__(self, process, authority):
        self.process, self.authority = process, authority
        self.issuer = self.rotate("RS256")

    def rotate(self, algorithm):
        print(algorithm, file=self.process.stdin, flush=True)
        return next(line.strip() for line in self.process.stdout if line.startswith("https://"))

    def authorize(self, team):
        """The body for `POST /v1/login`."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(),
                                             urllib.request.HTTPSHandler(context=self.authority.context()))
        shared = {"redirect_uri": f"{self.issuer}/back", "nonce": "once"}
        query = {"client_id": "weir", "response_type": "code", "scope": "openid email", "code_challenge_method": "S256",
                 "code_challenge": base64.urlsafe_b64encode(hashlib.sha256(VERIFIER.encode()).digest()).rstrip(b"="), **shared}
        pages = json.loads(team.ask(None, "GET", "/v1/login").body)
        assert pages["end_session_endpoint"] == f"{self.issuer}/session/end"
        form = opener.open(f"{pages['authorization_endpoint']}?{urllib.parse.urlencode(query)}")
        consent = opener.open(form.url, b"prompt=login&login=ann&password=any")
        with pytest.raises(urllib.error.HTTPError, match="404") as back:
            opener.open(consent.url, b"prompt=consent")
        [code] = urllib.parse.parse_qs(urllib.parse.urlsplit(back.value.url).query)["code"]
        return {"code": code, "code_verifier": VERIFIER, **shared}


@pytest.fixture(scope="module")
def site(authority):
    command = ["node", pathlib.Path(__file__).with_name("rotating_provider.cjs"), authority.base, SECRET]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Site(process, authority)
        finally:
            process.kill()


@pytest.fixture(scope="module")
def team(tmp_path_factory, authority, site):
    base = tmp_path_factory.mktemp("openid")
    (base / "secret").write_text(SECRET + "\n")
    entry = {"issuer": site.issuer, "ca": authority / "ca.pem", "person": "email", "users": [{"claim": "groups", "is": "*", "user": "*"}],
             "login": {"client_id": "weir", "client_secret_file": base / "secret", "userinfo": True}}
    node = Node(base, auth={"tokens": True, "providers": [entry], "open": ["health"]})
    try:
        node.start()
        team = Team([node])
        for group in ("vision", "speech"):
            team.must("POST", f"/v1/users/{group}", {"rights": []})
        yield team
    finally:
        node.stop()


@pytest.mark.parametrize("algorithm", ["PS256", "ES256", "ES512", "EdDSA"])
def test_the_first_login_after_a_rotation_has_the_groups_of_userinfo(team, site, algorithm):
    site.rotate(algorithm)
    answer = team.ask(None, "POST", "/v1/login", site.authorize(team))
    assert answer.status == 200, answer
    team.sessions["ann"] = tuple(json.loads(answer.body)[part] for part in ("id", "secret", "token"))
    caller = json.loads(team.ask("ann", "GET", "/v1/caller").body)
    assert (caller["name"], caller["groups"]) == ("ann@example.org", ["speech", "vision"])


def test_a_code_works_once_and_only_for_its_own_login(team, site):
    used = site.authorize(team)
    bodies = [used, used, site.authorize(team) | {"code_verifier": "w" * 43}, site.authorize(team) | {"nonce": "other"}, {}]
    assert [team.ask(None, "POST", "/v1/login", body).status for body in bodies] == [200, 403, 403, 400, 400]
