"""A cluster that asks for credentials, with its users and their clients."""

import json
import os
import subprocess

import boto3
from botocore.config import Config

from .node import binary
from .tier import ask

TOKEN_KEY = "the key of a test's tokens, which is long enough"


class Team:
    """`root` is an administrator. The caller None has no credential."""

    def __init__(self, nodes):
        self.nodes, self.url = nodes, nodes[0].url
        self.tokens, self.keys = {"root": nodes[0].token()}, {}
        self.add("root", "--admin")

    def run(self, *arguments, stdin=None, **variables):
        variables = {**os.environ, "WEIR_ENDPOINT": self.url, "WEIR_TOKEN": self.tokens["root"], **variables}
        return subprocess.run([binary(), *arguments], env=variables, input=stdin, capture_output=True, text=True, check=False)

    def weir(self, *arguments, **more):
        done = self.run(*arguments, **more)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add(self, user, *rights):
        self.keys[user] = f"KEYOF{user.upper()}", f"the secret/of+{user}, long enough"
        self.weir("user", "add", user, *rights)
        self.weir("key", "create", user, "--id", self.keys[user][0], WEIR_KEY_SECRET=self.keys[user][1])
        self.tokens[user] = self.nodes[0].token("--user", user)

    def s3(self, user, node=0, signature="s3v4"):
        config = Config(signature_version=signature, retries={"max_attempts": 1, "mode": "standard"}, s3={"addressing_style": "path"})
        key, secret = self.keys[user]
        return boto3.client("s3", endpoint_url=self.nodes[node].url, aws_access_key_id=key, aws_secret_access_key=secret,
                            region_name="us-east-1", config=config)

    def ask(self, user, method, target, body=None, headers=(), node=0):
        bearer = [("Authorization", f"Bearer {self.tokens[user]}")] if user else []
        body = json.dumps(body).encode() if isinstance(body, dict) else body
        return ask(self.nodes[node].port, method, target, body, [*bearer, *headers])

    def must(self, *request, **more):
        answer = self.ask("root", *request, **more)
        assert answer.status < 300, answer
        return answer


def refusal(call, **arguments):
    """The code of the error with which a call of boto3 fails."""
    try:
        call(**arguments)
    except call.__self__.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    return None
