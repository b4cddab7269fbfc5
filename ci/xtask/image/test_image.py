"""The container image under podman's default seccomp profile, started in the ways that compose files start MinIO.

WEIR_IMAGE names an image archive to test instead of the one that `cargo xtask package` makes, such as the Containerfile's.
"""

import os
import pathlib
import shutil
import subprocess
import time
from typing import NamedTuple

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[3]
# The runtime of Docker and of the rigs. Podman's default, crun, does not support hosts that mix both versions of cgroups.
RUNC = shutil.which("runc") or ROOT / "target/rig-programs/usr/sbin/runc"
USER, SECRET = "tester", "a-long-secret"
KEY = ["-e", f"MINIO_ROOT_USER={USER}", "-e", f"MINIO_ROOT_PASSWORD={SECRET}"]
OLD_KEY = ["-e", f"MINIO_ACCESS_KEY={USER}", "-e", f"MINIO_SECRET_KEY={SECRET}"]
HARDENED = ["--cap-drop", "all", "--security-opt", "no-new-privileges"]
# Podman's default limits exceed the hard limits of some hosts.
LIMITS = ["--ulimit", "nofile=4096:4096", "--ulimit", "nproc=4096:4096"]
LIVE = "http://localhost:9000/minio/health/live"
CURL, WGET, MC = ["curl", "-f", LIVE], ["wget", "-q", "--spider", LIVE], ["mc", "ready", "local"]
# A node that listens only on 127.0.0.1 does not answer here.
ADDRESS = "127.0.0.2:9000"
WITH_BUCKET = "mkdir -p /data/first && minio server /data --address :9000"


class Form(NamedTuple):
    """In the flags, {bind} is an empty directory of root."""

    flags: list[str]
    command: list[str]
    health: list[str]
    anonymous: str = ""
    user: int = 988


FORMS = {
    "milvus": Form([*OLD_KEY, "-v", "{bind}:/minio_data"], ["minio", "server", "/minio_data"], CURL),
    "ragflow": Form([*KEY, "-v", "/data", "-e", "MINIO_PORT=9000"], ["server", "--console-address", ":9001", "/data"], CURL),
    "kubeflow": Form([*OLD_KEY, *HARDENED, "--user", "1000:0", "-v", "{bind}:/data"], ["server", "/data"], MC, user=1000),
    "iceberg": Form([*KEY, "-e", "MINIO_DOMAIN=minio"], ["server", "/data", "--console-address", ":9001"], CURL, "public"),
    "opik": Form([*KEY, "-v", "/data", "--entrypoint", '["/bin/sh", "-c"]'], ["mkdir -p /data; exec minio server /data"], WGET, "download"),
    "langfuse": Form([*KEY, "-v", "/data", "--entrypoint", "sh"], ["-c", WITH_BUCKET], MC),
    "mkdir in a bind mount": Form([*KEY, "-v", "{bind}:/data"], ["sh", "-c", WITH_BUCKET], ["sh", "-c", "mc ready local || exit 1"]),
}


def run(*command, check=True, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False, **options)
    assert done.returncode == 0 or not check, done.stdout + done.stderr
    return done


class Podman:
    """An engine with its own storage, and at most one container, whose network has only loopback."""

    def __init__(self, place, archive):
        self.place, self.archive = place, archive
        self("load", "--input", archive)
        self.image = self("images", "--quiet").stdout.split()[0]

    def __call__(self, *words, check=True):
        storage = ["--root", self.place / "store", "--runroot", self.place / "run"]
        return run("podman", *storage, "--runtime", RUNC, "--events-backend", "none", *words, check=check)

    def run(self, flags, command, check=True):
        common = ["--name", "s3", "--network", "none", "-e", "AWS_EC2_METADATA_DISABLED=true"]
        return self("run", *common, *LIMITS, *flags, self.image, *command, check=check)

    def state(self, field):
        return self("inspect", "s3", "--format", f"{{{{.State.{field}}}}}").stdout.strip()

    def wait_for(self, health):
        end = time.monotonic() + 120
        while (done := self("exec", "s3", *health, check=False)).returncode:
            assert self.state("Running") == "true" and time.monotonic() < end, done.stderr + self("logs", "s3").stderr
            time.sleep(0.2)

    def stop(self):
        self("stop", "--time", "60", "s3")
        assert self.state("ExitCode") == "0"

    def mc(self, *words, **options):
        """Runs MinIO's real client in the container's network."""
        return run("nsenter", "--net", "--target", self.state("Pid"), "mc", "--config-dir", self.place / "mc", *words, **options)


@pytest.fixture(scope="session")
def engine(tmp_path_factory):
    place = tmp_path_factory.mktemp("e")
    if not (archive := os.environ.get("WEIR_IMAGE")):
        run("strip", "-o", place / "weir", os.environ["WEIR_BIN"])
        run(os.environ["WEIR_XTASK"], "package", "image", "--binary", place / "weir", "--out", place / "out", "--fast", cwd=ROOT)
        [archive] = (place / "out").iterdir()
    yield Podman(place, archive)
    run("umount", place / "store/overlay", check=False)
    shutil.rmtree(place)


@pytest.fixture
def podman(engine):
    yield engine
    engine("rm", "--force", "--ignore", "--volumes", "--time", "0", "s3")


def test_the_archive_is_in_dockers_classic_format_too_and_has_the_notices(podman):
    image = podman("pull", "--quiet", f"docker-archive:{podman.archive}").stdout.strip()
    assert image.startswith(podman.image)
    if "WEIR_IMAGE" not in os.environ:
        assert "\nrustls v" in podman.run(["--entrypoint", "cat"], ["/usr/share/doc/weir/THIRD-PARTY-NOTICES"]).stdout


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS.keys())
def test_a_service_for_minio_needs_only_the_new_image(podman, form, tmp_path):
    # Kubernetes makes a volume writable for the pod's group.
    tmp_path.chmod(0o755 if form.user == 988 else 0o2775)
    podman.run(["--detach", *(flag.format(bind=tmp_path) for flag in form.flags)], form.command)
    podman.wait_for(form.health)
    status = podman("exec", "s3", "cat", "/proc/1/status").stdout
    assert {"Name:\tweir", "Seccomp:\t2", "Uid:" + f"\t{form.user}" * 4} <= set(status.splitlines())
    podman.mc("alias", "set", "s3", f"http://{ADDRESS}", USER, SECRET)
    if WITH_BUCKET not in form.command:
        podman.mc("mb", "s3/first")
    podman.mc("cp", __file__, "s3/first/object")
    if form.anonymous:
        podman.mc("anonymous", "set", form.anonymous, "s3/first/")
    podman.stop()
    podman("start", "s3")
    podman.wait_for(form.health)
    assert podman.mc("cat", "s3/first/object").stdout == pathlib.Path(__file__).read_text()
    curl = ["exec", "s3", "curl", "-o", "/dev/null", "-w", "%{http_code}", f"http://{ADDRESS}/first/object"]
    statuses = [podman(*curl, *more).stdout for more in ([], ["-X", "PUT", "-d", "x"])]
    assert statuses == {"": ["403", "403"], "download": ["200", "403"], "public": ["200", "200"]}[form.anonymous]


def test_data_survives_a_recreated_container_without_a_declared_volume(podman):
    """Compose gives a recreated container the anonymous volumes of its predecessor."""
    podman.run(["--detach", *KEY], ["sh", "-c", WITH_BUCKET])
    podman.wait_for(MC)
    podman.mc("alias", "set", "s3", f"http://{ADDRESS}", USER, SECRET)
    podman.mc("cp", __file__, "s3/first/object")
    podman.stop()
    volumes = podman("inspect", "s3", "--format", "{{range .Mounts}}--volume={{.Name}}:{{.Destination}} {{end}}").stdout.split()
    podman("rm", "s3")
    podman.run(["--detach", *KEY, *volumes], ["server", "/data"])
    podman.wait_for(MC)
    assert podman.mc("cat", "s3/first/object").stdout == pathlib.Path(__file__).read_text()


def test_mc_explains_the_commands_that_do_not_work(podman):
    podman.run(["--detach", *KEY], ["server", "/export"])
    podman.wait_for(MC)
    podman.mc("alias", "set", "s3", f"http://{ADDRESS}", USER, SECRET)
    for words in (["user", "add", "s3", "ann", SECRET], ["policy", "ls", "s3"], ["info", "s3"]):
        done = podman.mc("admin", *words, check=False)
        assert "`weir user`" in done.stdout + done.stderr, done
    assert "only 'mc ready local'" in podman("exec", "s3", "mc", "mb", "local/b", check=False).stderr


def test_the_default_command_runs_without_any_privilege(podman, tmp_path):
    for name in ("state", "disk"):
        (tmp_path / name).mkdir(0o700)
        os.chown(tmp_path / name, 988, 988)
    volumes = [f"{ROOT}/docs/deploy/weir.toml:/etc/weir/weir.toml:ro", f"{tmp_path}/state:/var/lib/weir", f"{tmp_path}/disk:/disks/0"]
    podman.run(["--detach", "--read-only", *HARDENED, *(f"--volume={volume}" for volume in volumes)], [])
    podman.wait_for(["weir", "ready"])
    podman.stop()


@pytest.mark.parametrize("health", [CURL, WGET, MC], ids=lambda words: words[0])
def test_a_health_check_fails_without_a_node(podman, health):
    assert 0 < podman.run(["--entrypoint", health[0]], health[1:], check=False).returncode < 125


def test_there_are_no_default_credentials(podman):
    assert "no default credentials" in podman.run([], ["server", "/data"], check=False).stderr


@pytest.mark.parametrize("flags, point, content", [(HARDENED, "/data", ""), ([], "/data", "data"), ([], "/etc/weir", "")],
                         ids=["hardened", "with data", "of the system"])
def test_other_volumes_keep_their_owner(podman, tmp_path, flags, point, content):
    (tmp_path / "file").write_text(content)
    done = podman.run([*KEY, *flags, "-v", f"{tmp_path}:{point}"], ["server", point], check=False)
    assert "chown 988" in done.stderr and tmp_path.stat().st_uid == 0, done
