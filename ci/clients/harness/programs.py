"""Programs of other makers, and the environments in which they speak to one server only."""

import os
import shutil
import subprocess

import pytest

from .node import search_path


def program(name, reason=None):
    """The path of a program, from this Python environment or the PATH. Skips the test if there is none."""
    found = shutil.which(name, path=search_path())
    return found or pytest.skip(reason or f"{name} is not installed")


def aws_environment(key="any", secret="anything"):
    """An environment in which AWS's clients use this key, read no file of the user, and ask no metadata service."""
    return {**os.environ, "AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret, "AWS_REGION": "us-east-1",
            "AWS_DEFAULT_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_CONFIG_FILE": "/nonexistent/config", "AWS_SHARED_CREDENTIALS_FILE": "/nonexistent/credentials"}


def aws(url, *words, key="any", secret="anything", given=None, status=0):
    """Runs the `aws` command against a server, and returns its output as bytes."""
    command = [program("aws"), "--endpoint-url", url, *map(str, words)]
    done = subprocess.run(command, env=aws_environment(key, secret), input=given, capture_output=True)
    assert done.returncode == status, done.stderr + done.stdout
    return done.stdout
