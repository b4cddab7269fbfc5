"""Other makers' suites for file systems and for CSI drivers. `.ci/run night` installs them."""

import collections
import os
import pathlib
import re
import subprocess
import tempfile

import pytest
from harness.losses import until
from harness.mount import Mount, needs_fuse
from harness.mount_site import Site
from harness.node import ROOT, binary
from harness.programs import program

pytestmark = [needs_fuse, pytest.mark.big]

# The causes in the manual, and the names and messages of their failures.
REFUSALS = {
    "symlinks and special files": r"`Err` value: EPERM|assertion failed: (symlink|link|mknod)\(|^mk(nod|fifo)::permission_bits",
    "a link is a copy": r"^(link::(share_metadata|remove_link)|rename::(to_multiply_linked|preserve_metadata))::regular",
    "paths above 1024 bytes": r"enametoolong_path",
    "modes and owners are not kept": r"^chmod::|permission_bits|uid_gid|etxtbsy|^(rename|truncate|link|unlink)::unchanged_ctime_fail",
    "times are those of objects": r"Timestamps",
    "a directory has one link": r"updates_link_parent",
}


def test_csi_sanity_passes_the_cases_of_a_node(tmp_path):
    with tempfile.TemporaryDirectory(prefix="weir") as sockets:
        driver, mounter = f"{sockets}/driver", f"{sockets}/mounter"
        parts = [["mounter", "--listen", mounter, "--keys", tmp_path],
                 ["driver", "--name=weir", "--host=h", "--listen", driver, "--mounter", mounter]]
        running = [subprocess.Popen([binary(), "__csi", *part]) for part in parts]
        try:
            until("the sockets", lambda: os.path.exists(driver) and os.path.exists(mounter))
            flags = [f"--csi.endpoint={driver}", f"--csi.mountdir={tmp_path}/mount", f"--csi.stagingdir={tmp_path}/staging"]
            # That case needs a controller, which makes volumes. The rig test_csi.py checks that the mount ends.
            cases = ["--ginkgo.focus=(Node|Identity) Service", "--ginkgo.skip=should remove target path"]
            done = subprocess.run([program("csi-sanity"), *flags, *cases, "--ginkgo.no-color"], capture_output=True, text=True)
        finally:
            for process in running:
                process.kill()
                process.wait()
    assert done.returncode == 0 and "10 Passed" in done.stdout, done.stdout


def test_pjdfstest_fails_only_at_documented_refusals(scratch, tmp_path):
    (tmp_path / "suite.toml").write_text('[features]\nposix_fallocate = {}\n[settings]\nnaptime = 0.01\nallow_remount = false\n'
                                         '[dummy_auth]\nentries = [["nobody", "nogroup"], ["daemon", "daemon"]]\n')
    with tempfile.TemporaryDirectory() as base, Site(scratch("site"), hosts=1) as site:
        os.chmod(base, 0o755)
        flags = ["--credentials", site.credentials("root"), "--write", "--allow-other", "--no-passthrough"]
        with Mount(f"ais://{site.bucket()}", pathlib.Path(base, "mount"), *flags) as mount:
            done = subprocess.run([program("pjdfstest"), "-c", tmp_path / "suite.toml", "-p", mount.dir], capture_output=True, text=True)
    failures = re.findall(r"^(\S+) +FAILED\n\t(.*)", done.stdout, re.MULTILINE)
    causes = [next((cause for cause, pattern in REFUSALS.items() if re.search(pattern, f"{name} {why}")), name) for name, why in failures]
    counts = collections.Counter(causes)
    assert set(counts) <= set(REFUSALS)
    manual = " ".join((ROOT / "docs/decisions/0091-mount.md").read_text().split())
    score = re.search(r"(\d+) failed, (\d+) skipped, (\d+) passed", done.stdout)
    stated = ["passes {2} cases, fails {0} and skips {1}".format(*score.groups()),
              *(f"| {cause} | {count} |" for cause, count in counts.items())]
    assert [text for text in stated if text not in manual] == []
