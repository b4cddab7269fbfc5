"""A read and a write by each client of test_run_clients.py, with the options that its own manual gives.

usage: run_calls.py CLIENT. It reads one cell in each line of JSON, and answers with one line. Each cell runs in a fork,
so the libraries are imported once and remember nothing of other cells.
"""

import contextlib
import gc
import importlib
import io
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import traceback
import urllib.parse
from collections.abc import Callable
from typing import NamedTuple


class Cell(NamedTuple):
    """The choices of a program. A client that has no option for one of them leaves it out."""

    bucket: str = "data"
    endpoint: str | None = None
    key: tuple[str, str] | None = None
    anonymous: bool = False
    virtual: bool = False
    # Whether the program has the one setting that the guide gives for this client.
    setting: bool = False
    # The program sets these itself. None removes a variable.
    variables: dict[str, str | None] = {}

    def options(self, endpoint, key_id, secret):
        """The explicit endpoint and key under a client's names for them."""
        return given(dict(zip((endpoint, key_id, secret), (self.endpoint, *(self.key or (None, None))), strict=True)))

    def configured_endpoint(self):
        """For clients that read no variable, and whose users write the endpoint into each configuration."""
        return self.endpoint or os.environ.get("AWS_ENDPOINT_URL")


class Client(NamedTuple):
    # Takes a cell, and returns the functions `read(path)` and `write(path, text)`.
    open: Callable
    modules: list[str]
    program: str | None
    # Its own endpoint variable, which its users set beside AWS_ENDPOINT_URL.
    variable: str | None


CLIENTS = {}


def client(modules="", program=None, variable=None):
    def register(function):
        CLIENTS[function.__name__.rstrip("_")] = Client(function, modules.split(), program, variable)
        return function

    return register


def given(options):
    return {name: value for name, value in options.items() if value}


def output(*words, text=""):
    done = subprocess.run(words, input=text, stdout=subprocess.PIPE, text=True, check=True)
    return done.stdout


def use_variables(cell, endpoint="AWS_ENDPOINT_URL"):
    """For clients that take a choice only from their environment."""
    os.environ.update(cell.options(endpoint, "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"))


def use_virtual_profile(cell):
    if cell.virtual:
        os.environ["AWS_PROFILE"] = "virtual"


def table(text):
    import pyarrow

    return pyarrow.table({"text": [text]})


@client("boto3")
def boto3_(cell):
    import boto3
    import botocore.config

    options = given({"signature_version": cell.anonymous and botocore.UNSIGNED, "s3": cell.virtual and {"addressing_style": "virtual"}})
    s3 = boto3.client("s3", config=botocore.config.Config(**options),
                      **cell.options("endpoint_url", "aws_access_key_id", "aws_secret_access_key"))

    def read(path):
        s3.download_fileobj(cell.bucket, path, file := io.BytesIO())
        return file.getvalue().decode()

    return read, lambda path, text: s3.upload_fileobj(io.BytesIO(text.encode()), cell.bucket, path)


@client("awscli.clidriver awscli.handlers")
def aws(cell):
    import awscli.clidriver

    use_variables(cell._replace(endpoint=None))
    use_virtual_profile(cell)
    flags = [f"--{name}={value}" for name, value in given({"endpoint-url": cell.endpoint, "profile": os.getenv("AWS_PROFILE")}).items()]

    def copy(source, target):
        assert awscli.clidriver.create_clidriver().main([*flags, *["--no-sign-request"] * cell.anonymous, "s3", "cp", source, target]) == 0

    return by_copies(copy, f"s3://{cell.bucket}")


def by_copies(copy, root):
    def read(path):
        copy(f"{root}/{path}", "in")
        return pathlib.Path("in").read_text()

    def write(path, text):
        pathlib.Path("out").write_text(text)
        copy("out", f"{root}/{path}")

    return read, write


def s3fs_options(cell):
    virtual = cell.virtual and {"s3": {"addressing_style": "virtual"}}
    return cell.options("endpoint_url", "key", "secret") | given({"anon": cell.anonymous, "config_kwargs": virtual})


@client("s3fs")
def s3fs_(cell):
    import s3fs

    fs = s3fs.S3FileSystem(**s3fs_options(cell))
    return lambda path: fs.read_text(f"{cell.bucket}/{path}"), lambda path, text: fs.write_text(f"{cell.bucket}/{path}", text)


def object_store_options(cell):
    """The crate expects the bucket's name in the endpoint of virtual addressing."""
    options = cell.options("aws_endpoint", "aws_access_key_id", "aws_secret_access_key")
    if cell.virtual:
        endpoint = cell.configured_endpoint()
        options |= given({"aws_virtual_hosted_style_request": "true", "aws_endpoint": endpoint and endpoint.replace("//", "//data.")})
    return options | given({"aws_skip_signature": cell.anonymous and "true"})


@client("obstore.store")
def obstore_(cell):
    import obstore.store

    # Client options displace those of the environment.
    options = {"timeout": "200s", "allow_http": "AWS_ALLOW_HTTP" in os.environ}
    store = obstore.store.S3Store(cell.bucket, config=object_store_options(cell), client_options=options)
    return lambda path: bytes(store.get(path).bytes()).decode(), lambda path, text: store.put(path, text.encode())


@client("polars boto3")
def polars_(cell):
    import polars

    options = {"storage_options": object_store_options(cell) or None}
    return (lambda path: polars.read_parquet(f"s3://{cell.bucket}/{path}", **options).item(),
            lambda path, text: polars.DataFrame({"text": [text]}).write_parquet(f"s3://{cell.bucket}/{path}", **options))


@client("lance")
def lance_(cell):
    import lance

    options = {"storage_options": object_store_options(cell)}
    return (lambda path: lance.dataset(f"s3://{cell.bucket}/{path}", **options).to_table()["text"][0].as_py(),
            lambda path, text: lance.write_dataset(table(text), f"s3://{cell.bucket}/{path}", **options))


@client("deltalake pyarrow.dataset pandas")
def deltalake_(cell):
    import deltalake

    options = {"storage_options": object_store_options(cell)}
    return (lambda path: deltalake.DeltaTable(f"s3://{cell.bucket}/{path}", **options).to_pyarrow_table()["text"][0].as_py(),
            lambda path, text: deltalake.write_deltalake(f"s3://{cell.bucket}/{path}", table(text), **options))


def duckdb(cell, statement):
    if cell.setting and "SSL_CERT_FILE" in os.environ:
        statement += f"SET ca_cert_file = '{os.environ['SSL_CERT_FILE']}';"

    def query(text):
        return output("duckdb", "-unsigned", "-csv", "-noheader", "-c", f"LOAD httpfs; {statement} {text}").splitlines()[-1:]

    return (lambda path: query(f"FROM read_parquet('s3://{cell.bucket}/{path}')")[0],
            lambda path, text: query(f"COPY (SELECT '{text}') TO 's3://{cell.bucket}/{path}' (FORMAT parquet)"))


def duckdb_options(cell, endpoint, key):
    url = urllib.parse.urlsplit(endpoint or "")
    style = "vhost" if cell.virtual or not cell.configured_endpoint() else "path"
    keys = dict(zip(("key_id", "secret"), ("", "") if cell.anonymous else key or (), strict=False))
    is_plain = (cell.configured_endpoint() or "").startswith("http:")
    return given({"endpoint": url.netloc}) | keys | {"url_style": style, "use_ssl": not is_plain}


@client(program="duckdb", variable="DUCKDB_S3_ENDPOINT")
def duckdb_variables(cell):
    names = {"key_id": "access_key_id", "secret": "secret_access_key"}
    options = duckdb_options(cell, cell.endpoint, cell.key)
    return duckdb(cell, "".join(f"SET s3_{names.get(name, name)} = '{value}';" for name, value in options.items()))


@client(program="duckdb")
def duckdb_secrets(cell):
    key = cell.key or (os.getenv("AWS_ACCESS_KEY_ID", ""), os.getenv("AWS_SECRET_ACCESS_KEY", ""))
    options = ", ".join(f"{name} '{value}'" for name, value in duckdb_options(cell, cell.configured_endpoint(), key).items())
    return duckdb(cell, f"CREATE SECRET (TYPE s3, {options});")


@client(program="s5cmd", variable="S3_ENDPOINT_URL")
def s5cmd(cell):
    use_variables(cell._replace(endpoint=None))
    flags = [*[f"--endpoint-url={cell.endpoint}"] * bool(cell.endpoint), *["--no-sign-request"] * cell.anonymous]
    return by_copies(lambda source, target: output("s5cmd", *flags, "cp", source, target), f"s3://{cell.bucket}")


@client(program="rclone")
def rclone(cell):
    options = cell._replace(endpoint=cell.configured_endpoint()).options("endpoint", "access_key_id", "secret_access_key")
    options |= {"provider": "Other", "env_auth": not (cell.key or cell.anonymous), "force_path_style": not cell.virtual}
    remote = ",".join(f"{name}='{value}'" for name, value in options.items())
    flags = "--retries=1", "--low-level-retries=2", "--s3-no-check-bucket"
    return by_copies(lambda source, target: output("rclone", *flags, "copyto", source, target), f":s3,{remote}:{cell.bucket}")


@client("s3torchconnectorclient._mountpoint_s3_client")
def s3torchconnector(cell):
    """The connector's datasets and checkpoints pass their options to this client, which does not import PyTorch."""
    from s3torchconnectorclient._mountpoint_s3_client import MountpointS3Client

    use_variables(cell._replace(endpoint=None))
    s3 = MountpointS3Client("us-east-1", endpoint=cell.endpoint, unsigned=cell.anonymous, force_path_style=not cell.virtual)

    def write(path, text):
        stream = s3.put_object(cell.bucket, path)
        stream.write(text.encode())
        stream.close()

    return lambda path: b"".join(s3.get_object(cell.bucket, path)).decode(), write


def proxy():
    return os.getenv("HTTPS_PROXY") or os.getenv("HTTP_PROXY")


@client("pyarrow.parquet pyarrow.dataset")
def pyarrow_uri(cell):
    import pyarrow.parquet

    key, url = f"{':'.join(cell.key)}@" if cell.key else "", urllib.parse.urlsplit(cell.endpoint or "")
    query = urllib.parse.urlencode(given({"region": "us-east-1", "scheme": url.scheme, "endpoint_override": url.netloc}))
    return (lambda path: pyarrow.parquet.read_table(f"s3://{key}{cell.bucket}/{path}?{query}")["text"][0].as_py(),
            lambda path, text: pyarrow.parquet.write_table(table(text), f"s3://{key}{cell.bucket}/{path}?{query}"))


@client("pyarrow.parquet pyarrow.dataset")
def pyarrow_filesystem(cell):
    import pyarrow.fs
    import pyarrow.parquet

    options = cell._replace(endpoint=cell.configured_endpoint()).options("endpoint_override", "access_key", "secret_key")
    fs = pyarrow.fs.S3FileSystem(anonymous=cell.anonymous, force_virtual_addressing=cell.virtual,
                                 **options, **given({"proxy_options": cell.setting and proxy()}))
    return (lambda path: pyarrow.parquet.read_table(f"{cell.bucket}/{path}", filesystem=fs)["text"][0].as_py(),
            lambda path, text: pyarrow.parquet.write_table(table(text), f"{cell.bucket}/{path}", filesystem=fs))


@client("datasets s3fs")
def datasets_(cell):
    import datasets

    root = f"s3://{cell.bucket}"

    def read(path):
        parts = datasets.load_dataset("parquet", data_files=f"{root}/{path}", cache_dir="cache", storage_options=s3fs_options(cell))
        return parts["train"][0]["text"]

    return read, lambda path, text: datasets.Dataset(table(text)).to_parquet(f"{root}/{path}", storage_options=s3fs_options(cell))


@client("litdata boto3 obstore")
def litdata_(cell):
    import botocore.config
    import litdata
    from litdata.streaming.cache import Cache
    from litdata.streaming.client import S3Client

    use_virtual_profile(cell)
    options = cell.options("endpoint_url", "aws_access_key_id", "aws_secret_access_key")
    options |= given({"config": cell.anonymous and botocore.config.Config(signature_version=botocore.UNSIGNED)})

    def write(path, text):
        """`optimize` does the same in several new processes."""
        os.mkdir("chunks")
        chunks = Cache("chunks", chunk_size=1)
        chunks[0] = text
        chunks.done()
        chunks.merge()
        for name in os.listdir("chunks"):
            S3Client(storage_options=options).client.upload_file(f"chunks/{name}", cell.bucket, f"{path}/{name}")

    def read(path):
        return litdata.StreamingDataset(f"s3://{cell.bucket}/{path}", cache_dir=tempfile.mkdtemp(dir="."), storage_options=options)[0]

    return read, write


@client("tensorstore")
def tensorstore_(cell):
    import tensorstore

    use_variables(cell._replace(endpoint=None))
    endpoint = cell.configured_endpoint()
    spec = {"driver": "s3", "bucket": cell.bucket, "aws_region": "us-east-1", "context": {"s3_request_retries": {"max_retries": 2}}}
    spec |= given({"endpoint": endpoint, "aws_credentials": cell.anonymous and {"type": "anonymous"}})
    if cell.virtual and endpoint:
        spec |= {"bucket": "", "endpoint": endpoint.replace("//", "//data.")}
    store = tensorstore.KvStore.open(spec).result()
    return lambda path: store.read(path).result().value.decode(), lambda path, text: store.write(path, text).result()


@client("pyiceberg.catalog.memory pyiceberg.io.pyarrow pandas")
def pyiceberg_(cell):
    from pyiceberg.catalog.memory import InMemoryCatalog
    from pyiceberg.table import StaticTable

    options = cell._replace(endpoint=cell.configured_endpoint()).options("s3.endpoint", "s3.access-key-id", "s3.secret-access-key")
    options |= given({"s3.region": "us-east-1", "s3.anonymous": cell.anonymous and "true",
                      "s3.force-virtual-addressing": cell.virtual and "true", "s3.proxy-uri": cell.setting and proxy()})

    def write(path, text):
        catalog = InMemoryCatalog("tables", **options)
        catalog.create_namespace("all")
        written = catalog.create_table("all.texts", table(text).schema, location=f"s3://{cell.bucket}/{path}")
        written.append(table(text))
        with written.io.new_output(f"s3://{cell.bucket}/{path}/metadata/version-hint.text").create(overwrite=True) as hint:
            hint.write(written.metadata_location.rpartition("/")[2].encode())

    return lambda path: StaticTable.from_metadata(f"s3://{cell.bucket}/{path}", options).scan().to_arrow()["text"][0].as_py(), write


@client("dvc.repo dvc_s3 s3fs")
def dvc_(cell):
    """Each path is a remote with one file."""
    from dvc.repo import Repo

    use_virtual_profile(cell)
    remote = cell._replace(endpoint=cell.configured_endpoint()).options("endpointurl", "access_key_id", "secret_access_key")
    remote |= given({"allow_anonymous_login": cell.anonymous})

    def repository(path):
        root = tempfile.mkdtemp(dir=os.getcwd())
        os.chdir(root)
        with Repo.init(root, no_scm=True).config.edit() as config:
            config["core"] |= {"remote": "store", "site_cache_dir": f"{root}/.dvc/site"}
            config["remote"]["store"] = {"url": f"s3://{cell.bucket}/{path}", **remote}
        return Repo(root)

    def read(path):
        repo = repository(path)
        [name] = repo.cloud.get_remote_odb().all()
        pathlib.Path("text.dvc").write_text(json.dumps({"outs": [{"md5": name, "hash": "md5", "path": "text"}]}))
        Repo().pull()
        return pathlib.Path("text").read_text()

    def write(path, text):
        repo = repository(path)
        pathlib.Path("text").write_text(text)
        repo.add("text")
        assert repo.push() == 1

    return read, write


@client("mlflow boto3", variable="MLFLOW_S3_ENDPOINT_URL")
def mlflow_(cell):
    from mlflow.store.artifact.artifact_repository_registry import get_artifact_repository

    use_variables(cell, "MLFLOW_S3_ENDPOINT_URL")
    use_virtual_profile(cell)
    os.environ.update(given({"MLFLOW_EXPERIMENTAL_S3_SIGNATURE_VERSION": cell.anonymous and "unsigned",
                             "MLFLOW_BOTO_CLIENT_ADDRESSING_STYLE": cell.virtual and "virtual"}))

    def write(path, text):
        pathlib.Path("text").write_text(text)
        get_artifact_repository(f"s3://{cell.bucket}/{path}").log_artifact("text")

    return lambda path: pathlib.Path(get_artifact_repository(f"s3://{cell.bucket}/{path}").download_artifacts("text")).read_text(), write


def perform(chosen, cell, calls):
    """For each call the text that it has read, "written", or the kind of its error."""
    os.chdir(tempfile.mkdtemp(dir="."))
    for name, value in cell.variables.items():
        os.environ.pop(name, None)
        os.environ.update(given({name: value}))
    results, functions = [], None
    for path, *text in calls:
        try:
            read, write = functions = functions or chosen.open(cell)
            results.append((write(path, *text), "written")[1] if text else read(path))
        except Exception as error:
            print(path, *traceback.format_exception_only(error), file=sys.stderr, flush=True)
            results.append(type(error).__name__)
    return results


def main():
    chosen, answers = CLIENTS[sys.argv[1]], os.fdopen(os.dup(1), "w", buffering=1)
    os.dup2(2, 1)
    for module in chosen.modules:
        importlib.import_module(module)
    # The collector would copy every page in each fork.
    gc.freeze()
    print("null", file=answers)
    for line in sys.stdin:
        if not (child := os.fork()):
            with contextlib.ExitStack() as stack:
                stack.callback(os._exit, 0)
                fields, calls = json.loads(line)
                print(json.dumps(perform(chosen, Cell(*fields), calls)), file=answers)
        assert os.waitpid(child, 0)[1] == 0


if __name__ == "__main__":
    main()
