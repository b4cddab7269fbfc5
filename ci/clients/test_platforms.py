"""MLflow and Label Studio against a node that has started from variables alone."""

import contextlib
import subprocess
import sys

import pytest
import requests
from harness import data
from harness.losses import until
from harness.minio import direct
from harness.ports import free_port
from harness.programs import aws_environment, program
from harness.server import KEY, server

pytestmark = pytest.mark.big
# Neither program may report its use, or look for a new release.
QUIET = {"MLFLOW_DISABLE_TELEMETRY": "true", "DO_NOT_TRACK": "true", "COLLECT_ANALYTICS": "false", "LATEST_VERSION_CHECK": "false",
         "SENTRY_DSN": "", "FRONTEND_SENTRY_DSN": "", "FEATURE_FLAGS_OFFLINE": "true", "MLFLOW_MODEL_CATALOG_URI": ""}
RUN = """
import mlflow
with mlflow.start_run() as run:
    mlflow.log_artifacts("model", "model")
print(run.info.artifact_uri, [each.path for each in mlflow.MlflowClient().list_artifacts(run.info.run_id, "model")])
mlflow.artifacts.download_artifacts(run_id=run.info.run_id, artifact_path="model", dst_path="back")
"""


@pytest.fixture(scope="module")
def url(scratch):
    with server(scratch("server") / "data") as port:
        yield f"http://127.0.0.1:{port}"


def test_mlflow_keeps_artifacts(url, tmp_path):
    weights = data.content("weights", 20 * data.MIB)
    (tmp_path / "model").mkdir()
    (tmp_path / "model/weights ü.bin").write_bytes(weights)
    variables = aws_environment(*KEY.values()) | QUIET | {
        "MLFLOW_S3_ENDPOINT_URL": url, "MLFLOW_TRACKING_URI": f"sqlite:///{tmp_path}/runs.db", "MLFLOW_EXPERIMENT_NAME": "weir"}
    script = f"import mlflow\nmlflow.create_experiment('weir', 's3://models/runs')\n{RUN}"
    done = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert done.returncode == 0 and "s3://models/runs/" in done.stdout and "model/weights ü.bin" in done.stdout, done
    assert (tmp_path / "back/model/weights ü.bin").read_bytes() == weights


@contextlib.contextmanager
def label_studio(url, directory):
    """Yields a function that calls its API."""
    port, token = free_port(), "0" * 40
    variables = aws_environment(*KEY.values()) | QUIET | {
        "S3_ENDPOINT": url, "LABEL_STUDIO_BASE_DATA_DIR": str(directory), "LABEL_STUDIO_USERNAME": "ann@example.org",
        "LABEL_STUDIO_PASSWORD": "the password of a test", "LABEL_STUDIO_USER_TOKEN": token, "LABEL_STUDIO_ENABLE_LEGACY_API_TOKEN": "true",
        "HOME": str(directory), "SSRF_PROTECTION_ENABLED": "false"}

    def call(method, path, **body):
        answer = requests.request(method, f"http://127.0.0.1:{port}{path}", json=body or None, headers={"Authorization": f"Token {token}"},
                                  timeout=300)
        assert answer.ok, answer.text
        return answer

    def answers():
        assert process.poll() is None
        with contextlib.suppress(requests.ConnectionError):
            return call("GET", "/health")

    command = [program("label-studio"), "start", "--no-browser", "--internal-host", "127.0.0.1", "--port", str(port)]
    with subprocess.Popen(command, env=variables) as process:
        try:
            until("Label Studio answers", answers, 500)
            yield call
        finally:
            process.kill()


def test_label_studio_imports_tasks_and_exports_labels(url, tmp_path):
    s3 = direct(url)
    for number in range(3):
        s3.put_object(Bucket="datasets", Key=f"images/{number}.jpg", Body=b"image %d" % number)
    form = '<View><Image name="image" value="$image"/><Choices name="kind" toName="image"><Choice value="cat"/></Choices></View>'
    with label_studio(url, tmp_path) as call:
        project = call("POST", "/api/projects", title="animals", label_config=form).json()["id"]
        source = call("POST", "/api/storages/s3", project=project, bucket="datasets", prefix="images/", use_blob_urls=True, presign=True,
                      regex_filter=".*jpg").json()["id"]
        call("POST", "/api/storages/export/s3", project=project, bucket="models", prefix="labels")
        call("POST", f"/api/storages/s3/{source}/sync")
        tasks = call("GET", f"/api/tasks?project={project}").json()["tasks"]
        assert len(tasks) == 3
        image = call("GET", tasks[0]["data"]["image"])
        assert image.content == b"image 0" and image.url.startswith(url)
        label = {"from_name": "kind", "to_name": "image", "type": "choices", "value": {"choices": ["cat"]}}
        call("POST", f"/api/tasks/{tasks[0]['id']}/annotations", result=[label])
        [stored] = until("the label", lambda: s3.list_objects_v2(Bucket="models", Prefix="labels/").get("Contents"))
    assert b'"cat"' in s3.get_object(Bucket="models", Key=stored["Key"])["Body"].read()
