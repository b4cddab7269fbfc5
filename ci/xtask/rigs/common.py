"""The parts that both rigs have: commands, packages, a network, certificates and an origin. enter.sh has the namespaces."""

import os
import pathlib
import shutil
import subprocess
import sys
import time

import boto3
import botocore.config

ROOT = pathlib.Path(__file__).resolve().parents[3]
RIG = pathlib.Path(os.environ["WEIR_RIG"])
TARGET = pathlib.Path(os.environ["WEIR_TARGET"])
DEBIAN = TARGET / "rig-programs"
ORIGIN_KEYS = {"AWS_ACCESS_KEY_ID": "origin-user", "AWS_SECRET_ACCESS_KEY": "origin-secret"}
# The rig reaches nothing else, so the settings of this machine for proxies and clouds would only mislead.
for name in [name for name in os.environ if name.upper().startswith("AWS_") or name.upper().endswith("_PROXY")]:
    del os.environ[name]
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
sys.path.append(str(ROOT / "ci/clients"))


def run(*command, given=None, check=True, timeout=1800, **options):
    """Returns the output, with that of errors. A list of words needs no shell, and one text gets one."""
    words = ["bash", "-euo", "pipefail", "-c", command[0]] if len(command) == 1 else [str(word) for word in command]
    done = subprocess.run(words, input=given or "", text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          check=False, timeout=timeout, **options)
    assert check is None or (done.returncode == 0) == check, f"{command}: status {done.returncode}\n{done.stdout}"
    return done.stdout


def start(name, *command, **options):
    """Starts a server, which ends with the namespace."""
    with open(RIG / f"{name}.log", "ab") as log:
        return subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options)


def wait_for(what, holds, seconds=300):
    end = time.monotonic() + seconds
    while not (result := holds()):
        assert time.monotonic() < end, f"after {seconds} s: expected {what}"
        time.sleep(0.5)
    return result


def answers(*command):
    return subprocess.run([str(word) for word in command], capture_output=True, check=False).returncode == 0


def package(kind, binary=None):
    """The package that `cargo xtask` makes of a program, which is stripped of nine tenths of its size first."""
    place = RIG / "package"
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    run("strip", "-o", place / "weir", binary or os.environ["WEIR_BIN"])
    run(os.environ["WEIR_XTASK"], "package", kind, "--binary", place / "weir", "--out", place / "out", "--fast", cwd=ROOT)
    [path] = (place / "out").iterdir()
    return path


def certificate(place, names):
    """Writes ca.crt, tls.crt and tls.key, as cert-manager does. A second call keeps the authority."""
    place.mkdir(parents=True, exist_ok=True)
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
    if not (place / "ca.crt").exists():
        run(f"{new} -subj /CN=rig -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt", cwd=place)
    alternatives = ",".join(f"DNS:{name}" for name in names)
    run(f"{new} -subj /CN=server -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE "
        f"-addext 'subjectAltName={alternatives}' -keyout tls.key -out tls.crt", cwd=place)


def s3(endpoint, keys, authority=None, **config):
    """A client of boto3. Without `config` it has the default retries."""
    return boto3.Session().client(
        "s3", endpoint_url=endpoint, region_name="us-east-1", verify=authority and str(authority),
        aws_access_key_id=keys["AWS_ACCESS_KEY_ID"], aws_secret_access_key=keys["AWS_SECRET_ACCESS_KEY"],
        config=botocore.config.Config(**config))


def start_origin(address, endpoint, certificates=None, domain=""):
    """MinIO with the bucket `datasets`. Returns a client of it."""
    settings = {"MINIO_ROOT_USER": ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], "MINIO_ROOT_PASSWORD": ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"],
                "MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "MINIO_DOMAIN": domain, "MINIO_CI_CD": "1", "HOME": str(RIG)}
    certs = RIG / "origin-certs"
    certs.mkdir()
    for old, new in [("tls.crt", "public.crt"), ("tls.key", "private.key")] if certificates else []:
        shutil.copy(certificates / old, certs / new)
    start("origin", "minio", "server", "--address", address, "--certs-dir", certs, RIG / "origin", env=os.environ | settings)
    wait_for("the origin", lambda: answers("curl", "-kfs", f"{endpoint}/minio/health/cluster"))
    client = s3(endpoint, ORIGIN_KEYS, certificates and certificates / "ca.crt", s3={"addressing_style": "path"})
    client.create_bucket(Bucket="datasets")
    return client
