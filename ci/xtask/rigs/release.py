"""A release of the chart in the rig's Kubernetes, made by the commands and files of docs/guide/kubernetes.md."""

import base64
import os
import re

import boto3
import kubernetes
import yaml
from common import ORIGIN_KEYS, RIG, ROOT, certificate, run, s3, start_origin
from harness import guide
from kubernetes import CHART, IN_URL, get, kubectl

PLACE = RIG / "user"
ORIGIN = f"http://{IN_URL}:9000"
SHARD = os.urandom(300_000)
UPGRADE = "helm upgrade weir weir-*.tgz --values values.yaml --timeout 30m"


def printed(section, language):
    """The blocks of a section, with the image and the origin of the rig."""
    texts = [block.text for block in guide.sections("kubernetes")[section] if block.language == language]
    return [text.replace("registry.example.com/", "").replace("https://s3.us-east-1.amazonaws.com", ORIGIN) for text in texts]


def shell(script, **options):
    return run(script, cwd=PLACE, env=os.environ | ORIGIN_KEYS, **options)


def weir(*arguments, **options):
    return kubectl("exec", "weir-proxy-0", "--", "weir", *arguments, **options)


def begin():
    """Starts Kubernetes and the origin, and brings the packages. Returns a client of the origin."""
    kubernetes.begin()
    kubernetes.load_weir("second")
    kubernetes.add_volumes(40)
    PLACE.mkdir()
    run(os.environ["WEIR_XTASK"], "package", "helm", "--out", PLACE, cwd=ROOT)
    origin = start_origin(f"{IN_URL}:9000", ORIGIN)
    origin.put_object(Bucket="datasets", Key="train/shard-000.tar", Body=SHARD)
    return origin


def values():
    return yaml.safe_load(printed("Installation", "yaml")[0])


def save(changed):
    (PLACE / "values.yaml").write_text(yaml.safe_dump(changed))


def install(chosen, chart="weir-*.tgz", tls_files=("tls.crt", "tls.key", "ca.crt")):
    """The rig has no cert-manager, so it signs the certificate that the chart would ask for."""
    rendered = run("helm", "template", "weir", CHART, "--namespace=weir", "--kube-version=1.34", "--values=-", given=yaml.safe_dump(chosen))
    [asked] = [one["spec"] for one in yaml.safe_load_all(rendered) if one and one["kind"] == "Certificate"]
    certificate(PLACE, asked["dnsNames"])
    save(chosen | {"tls": chosen["tls"] | {"issuerRef": {}, "secretName": asked["secretName"]}})
    secret = f"kubectl create secret generic {asked['secretName']} --from-file {','.join(tls_files)}\n"
    return shell(re.sub("(?m)^(?=helm install)", secret, printed("Installation", "sh")[0].replace("weir-*.tgz", chart)))


def backends():
    """The pods to which the Service sends clients."""
    slices = get("endpointslices", "-l", "kubernetes.io/service-name=weir")["items"]
    return {one["targetRef"]["name"] for part in slices for one in part["endpoints"] or [] if one["conditions"]["ready"]}


def secret(name):
    return {key: base64.b64decode(value).decode() for key, value in get("secret", name)["data"].items()}


def client():
    """boto3 with its default retries, and the key that the chart has made."""
    keys = secret("weir-trainer")
    return s3(keys["AWS_ENDPOINT_URL"], keys, PLACE / "ca.crt")


def client_by_token(token):
    """boto3 with a session for the token of a service account."""
    place = {"endpoint_url": secret("weir-trainer")["AWS_ENDPOINT_URL"], "region_name": "us-east-1", "verify": str(PLACE / "ca.crt")}
    asked = {"RoleArn": "arn:aws:iam:::role/any", "RoleSessionName": "rig", "WebIdentityToken": token}
    key = boto3.client("sts", **place).assume_role_with_web_identity(**asked)["Credentials"]
    return boto3.client("s3", **place, aws_access_key_id=key["AccessKeyId"], aws_secret_access_key=key["SecretAccessKey"],
                        aws_session_token=key["SessionToken"])


def state():
    """The pods and their logs, for a test that has failed."""
    names = kubectl("get", "pods", "-o", "name", check=None).split()
    logs = [f"--- {name}\n" + kubectl("logs", name, "--tail=40", check=None) for name in names if name.startswith("pod/")]
    warnings = kubectl("events", "--types=Warning", check=None)[-4000:]
    return "\n".join([kubectl("get", "pods,pvc", "-o", "wide", check=None), warnings, *logs])
