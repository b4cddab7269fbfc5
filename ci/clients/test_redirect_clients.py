"""Real clients read through one node of a cluster that redirects. Only those that follow end at other nodes, and all get the data."""

import io
import os
import random
import subprocess
import urllib.parse

import pytest
from harness import programs
from harness.losses import until
from harness.redirects import redirecting
from harness.team import audited

arrow, parquet = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
TABLE = arrow.table({"c": [random.Random(row).randbytes(1000) for row in range(1000)]})
parquet.write_table(TABLE, FILE := io.BytesIO())


@pytest.fixture(scope="module")
def team(scratch):
    with redirecting(scratch) as team:
        team.add("opted", "--read", "ais://data")
        team.assume("session", "ann")
        yield team


def options(team, user="ann"):
    return {"aws_access_key_id": team.keys[user][0], "aws_secret_access_key": team.keys[user][1], "aws_endpoint": team.url,
            "aws_region": "us-east-1"}


def run(team, name, *words):
    # Older versions of rclone fail with AWS_CA_BUNDLE.
    variables = {name: value for name, value in programs.aws_environment(*team.keys["ann"]).items() if name != "AWS_CA_BUNDLE"}
    return subprocess.run([programs.program(name), *words], env=variables, check=True, stdout=subprocess.PIPE).stdout


def by_pyarrow(team, key, region="us-east-1"):
    id_, secret, token = team.sessions["session"]
    fs = pytest.importorskip("pyarrow.fs").S3FileSystem(access_key=id_, secret_key=secret, session_token=token, region=region,
                                                        endpoint_override=team.url, tls_ca_file_path=os.environ["SSL_CERT_FILE"])
    return parquet.read_table(f"data/{key}", filesystem=fs, partitioning=None) == TABLE


def by_pyarrow_without_a_region(team, key):
    return by_pyarrow(team, key, "aws-global")


def by_polars(team, key):
    frame = pytest.importorskip("polars").read_parquet(f"s3://data/{key}", storage_options=options(team))
    return frame["c"].to_list() == TABLE["c"].to_pylist()


def by_lance(team, key):
    lance, uri = pytest.importorskip("lance"), f"s3://data/{key.split('/')[0]}/t.lance"
    lance.write_dataset(TABLE, uri, mode="overwrite", storage_options=options(team, "root"))
    return all(lance.dataset(uri, storage_options=options(team)).to_table() == TABLE for _ in range(3))


def by_obstore(team, key, user="ann", **client):
    store = pytest.importorskip("obstore.store").S3Store("data", config=options(team, user), client_options=client)
    return store.get(key).bytes() == FILE.getvalue()


def by_a_key_that_opts_in(team, key):
    return by_obstore(team, key, "opted", user_agent="unknown/1")


def by_rclone(team, key):
    flags = "--s3-provider=Other", "--s3-env-auth", f"--s3-endpoint={team.url}"
    return run(team, "rclone", "cat", *flags, f":s3:data/{key}") == FILE.getvalue()


def by_boto3(team, key):
    return team.s3("ann").get_object(Bucket="data", Key=key)["Body"].read() == FILE.getvalue()


def by_s3fs(team, key):
    fs = pytest.importorskip("s3fs").S3FileSystem(key=team.keys["ann"][0], secret=team.keys["ann"][1], endpoint_url=team.url)
    return fs.cat_file(f"data/{key}") == FILE.getvalue()


def by_curl(team, key):
    return run(team, "curl", "-sSf", "--oauth2-bearer", team.tokens["ann"], f"{team.url}/data/{urllib.parse.quote(key)}") == FILE.getvalue()


FOLLOWERS = [by_pyarrow, by_polars, by_lance, by_obstore, by_a_key_that_opts_in, by_rclone]


@pytest.mark.parametrize("read", [*FOLLOWERS, by_pyarrow_without_a_region, by_boto3, by_s3fs, by_curl])
def test_a_client_reads_through_one_endpoint(team, read):
    root, folder = team.s3("root"), read.__name__
    # So many reads make the object hot, so followers leave the endpoint even if it is the owner.
    key = f"{folder}/day=1/é +&.parquet"
    root.put_object(Bucket="data", Key=key, Body=FILE.getvalue())
    assert all(read(team, key) for _ in range(5))
    for node in (1, 2):
        team.ask("root", "HEAD", f"/data/{folder}-end", node=node)
    until("the audit logs are written", lambda: len(audited(team.nodes, path=f"/data/{folder}-end")) == 2)
    elsewhere = {line["status"] for line in audited(team.nodes[1:], method="GET") if f"/{folder}/" in line["path"]}
    assert elsewhere <= {200, 206} and bool(elsewhere) == (read in FOLLOWERS)
