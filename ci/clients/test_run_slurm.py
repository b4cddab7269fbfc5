"""The guide's `srun` line and batch script under Debian's Slurm, as an ordinary user on three hosts in network namespaces."""

import os
import pathlib
import shlex
import shutil
import subprocess

import pytest
from faults import MORTAL, OUTSIDE, Host, run, site
from harness import guide, runs
from harness.losses import until
from harness.node import ROOT, binary
from harness.programs import program

pytestmark = pytest.mark.big
COUNT, SIZE = 60, 200_000
# Each rank reads the whole set. With a file `hang`, it then waits for SIGTERM, and saves a checkpoint.
TRAIN = f"""
import os, signal, urllib.request as request
url = os.environ["AWS_ENDPOINT_URL"] + "/remote/"
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print(sum(len(request.urlopen(f"{{url}}set/{{number:08}}").read()) for number in range({COUNT})), flush=True)
if os.path.exists("hang"):
    signal.sigwait([signal.SIGTERM])
    request.urlopen(request.Request(url + "saved/" + os.environ["SLURM_PROCID"], b"state", method="PUT"))
"""


class Slurm:
    """Its files are below /mnt, where an ordinary user reaches them. Each host has its own disk at /mnt/nvme."""

    def __init__(self, at):
        self.at, self.base, hosts = at, pathlib.Path("/mnt"), [Host(at) for _ in range(3)]
        base, self.home = self.base, self.base / "home"
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", base)
        for name in "home", "nvme", "bin", "state":
            (base / name).mkdir()
        for directory in self.home, *(host.disk.path for host in hosts):
            os.chown(directory, runs.NOBODY, runs.NOBODY)
        shutil.copy(binary(), base / "bin/weir")
        (base / "bin/python").symlink_to("/usr/bin/python3")
        (self.home / "train.py").write_text(TRAIN)
        (base / "key").write_bytes(os.urandom(64))
        (base / "key").chmod(0o600)
        settings = {
            "ClusterName": "test", "SlurmctldHost": f"{os.uname().nodename.split('.')[0]}({OUTSIDE})", "SlurmUser": "root",
            "AuthInfo": f"socket={base}/munge", "ProctrackType": "proctrack/linuxproc", "MpiDefault": "none", "ReturnToService": 2,
            "StateSaveLocation": base / "state", "SlurmdSpoolDir": base / "spool-%n", "SlurmctldPidFile": base / "controller.pid",
            "SlurmdPidFile": base / "%n.pid", "SlurmdParameters": "config_overrides", "MailProg": "/bin/true",
        }
        nodes = [f"NodeName=n{number} NodeAddr={host.address} CPUs=1" for number, host in enumerate(hosts)]
        lines = [*(f"{key}={value}" for key, value in settings.items()), *nodes, "PartitionName=all Nodes=ALL Default=YES"]
        (base / "slurm.conf").write_text("\n".join(lines) + "\n")
        self.env = runs.variables(f"http://{OUTSIDE}:{at.origin.port}", self.home, PATH=f"{base}/bin:/usr/bin:/usr/sbin",
                                  SLURM_CONF=base / "slurm.conf")
        files = [f"--{name}-file={base / name}" for name in ("key", "pid", "seed")]
        self.serve(program("munged"), "--foreground", "--force", f"--socket={base}/munge", *files)
        until("munged listens", (base / "munge").exists)
        self.serve(program("slurmctld"), "-D")
        for number, host in enumerate(hosts):
            script = f'mount --bind "$0" {base}/nvme && exec {program("slurmd")} -D -N n{number}'
            self.serve(*host.enter, "unshare", "--mount", "sh", "-c", script, host.disk.path)
        until("the hosts are idle", lambda: run("sinfo", "-ho", "%D %t", env=self.env) == "3 idle")

    def serve(self, *words):
        server = self.at.undo.enter_context(subprocess.Popen([*MORTAL, *words], env=self.env | {"HOME": "/"}))
        self.at.undo.callback(server.kill)

    def srun(self, *flags):
        [example] = guide.examples_of("test_run_slurm")
        srun, *words = shlex.split(example.text.replace("/nvme", f"{self.base}/nvme"))
        return subprocess.Popen([srun, "--nodes=3", *flags, *words], env=self.env, cwd=self.home, user=runs.NOBODY, group=runs.NOBODY,
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def test_jobs_share_their_cache_and_save_when_they_are_cancelled(tmp_path):
    with site(tmp_path) as at:
        slurm = Slurm(at)
        at.origin.make("remote", "set/", SIZE, count=COUNT)
        for flags in [], ["--distribution=arbitrary", "--nodelist=n2,n0,n1"]:
            job = slurm.srun(*flags)
            output, errors = job.communicate(timeout=120)
            assert (job.returncode, output.split(), runs.messages(errors)) == (0, [str(COUNT * SIZE)] * 3, []), errors
            assert (runs.summary(errors)["pool"], at.origin.counts()["bytes"]) == ("3", COUNT * SIZE)
        script = (ROOT / "docs/examples/train.sbatch").read_text().replace("/nvme", f"{slurm.base}/nvme")
        subprocess.run(["sbatch", "--wait", "--output=out"], input=script, text=True, check=True, timeout=120, env=slurm.env,
                       cwd=slurm.home, user=runs.NOBODY, group=runs.NOBODY)
        assert runs.summary((slurm.home / "out").read_text())["origin"] == "0 B"
        (slurm.home / "hang").touch()
        job = slurm.srun()
        assert all(job.stdout.readline() for _ in range(3))
        run("scancel", "--signal=TERM", "--user=nobody", env=slurm.env)
        job.communicate(timeout=120)
        assert run("curl", "-s", f"{at.origin.url}/remote?list-type=2&prefix=saved/").count("<Key>") == 3
        until("no process is left", lambda: not runs.processes(slurm.home))
