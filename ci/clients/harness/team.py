"""A cluster that asks for credentials, with its users and their clients."""

import json
import os
import subprocess
import urllib.parse

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials

from .node import binary
from .tier import ask

ROLE = "arn:aws:iam:::role/any"
TOKEN_KEY = "the key of a test's tokens, which is long enough"


class Team:
    """`root` is an administrator. The caller None has no credential. A caller in `sessions` signs with its session."""

    def __init__(self, nodes):
        self.nodes, self.url = nodes, nodes[0].url
        self.tokens, self.keys, self.sessions = {"root": nodes[0].token()}, {}, {}
        self.add("root", "--admin")

    def run(self, *arguments, stdin=None, **variables):
        variables = {**os.environ, "WEIR_ENDPOINT": self.url, "WEIR_TOKEN": self.tokens["root"], **variables}
        return subprocess.run([binary(), *arguments], env=variables, input=stdin, capture_output=True, text=True, check=False)

    def weir(self, *arguments, **more):
        done = self.run(*arguments, **more)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def create(self, *names):
        """Local buckets. S3's CreateBucket would go to the origin."""
        for name in names:
            self.must("POST", f"/v1/buckets/{name}?provider=ais", {"action": "create-bck"})

    def add(self, user, *rights):
        self.keys[user] = f"KEYOF{user.upper()}", f"the secret/of+{user}, long enough"
        self.weir("user", "add", user, *rights)
        self.weir("key", "create", user, "--id", self.keys[user][0], WEIR_KEY_SECRET=self.keys[user][1])
        self.tokens[user] = self.nodes[0].token("--user", user)

    def s3(self, user, node=0, signature="s3v4", service="s3"):
        config = Config(signature_version=signature, retries={"max_attempts": 1, "mode": "standard"}, s3={"addressing_style": "path"})
        key, secret, token = self.sessions.get(user) or (*self.keys[user], None)
        return boto3.client(service, endpoint_url=self.nodes[node].url, aws_access_key_id=key, aws_secret_access_key=secret,
                            aws_session_token=token, region_name="us-east-1", config=config)

    def sts(self, user, node=0):
        return self.s3(user, node, None, "sts")

    def assume(self, name, user, *statements, **more):
        """Makes the caller `name`: a session of `user`, under a policy if there are statements."""
        policy = {"Policy": json.dumps({"Version": "2012-10-17", "Statement": statements})} if statements else {}
        return self.keep(name, self.sts(user).assume_role(RoleArn=ROLE, RoleSessionName=name, **policy, **more))

    def keep(self, name, answer):
        self.sessions[name] = tuple(answer["Credentials"][part] for part in ("AccessKeyId", "SecretAccessKey", "SessionToken"))
        return answer

    def ask(self, user, method, target, body=None, headers=(), node=0, send=ask):
        body = json.dumps(body).encode() if isinstance(body, dict) else body
        if user in self.sessions:
            path, _, query = target.partition("?")
            request = AWSRequest(method, self.nodes[node].url + path, dict(headers), body, urllib.parse.parse_qsl(query, True))
            S3SigV4Auth(Credentials(*self.sessions[user]), "s3", "us-east-1").add_auth(request)
            return send(self.nodes[node].port, method, target, body, list(request.headers.items()))
        bearer = [("Authorization", f"Bearer {self.tokens[user]}")] if user else []
        return send(self.nodes[node].port, method, target, body, [*bearer, *headers])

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


def audited(nodes, **wanted):
    """The lines of the nodes' audit logs that have these fields. The last line of a file may be incomplete."""
    texts = [path.read_text() for node in nodes for path in node.state.glob("audit/*")]
    lines = [json.loads(line) for text in texts for line in text.split("\n")[:-1]]
    return [line for line in lines if wanted.items() <= line.items()]
