"""A real Kubernetes of one host: etcd, the control plane, containerd, the kubelet, kube-proxy and CoreDNS, as processes."""

import hashlib
import io
import json
import os
import secrets
import shutil
import tarfile

import yaml
from common import DEBIAN, RIG, ROOT, TARGET, answers, package, run, start, wait_for

# The host's address, the network of pods, and that of Services.
NETWORKS = {4: ("10.244.0.1", "10.244.0.0/24", "10.96.0.0/24"), 6: ("fd00:244::1", "fd00:244::/120", "fd00:96::/120")}
HOST, PODS, SERVICES = NETWORKS[int(os.environ.get("WEIR_RIG_IP", "4"))]
IN_URL = f"[{HOST}]" if ":" in HOST else HOST
CHART = ROOT / "docs/deploy/helm/weir"
VOLUMES = RIG / "volumes"
STATE = RIG / "kubernetes"


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options)


def get(*arguments):
    return json.loads(kubectl("get", *arguments, "-o", "json"))


def apply(*objects):
    kubectl("apply", "-f", "-", given=yaml.safe_dump_all(objects))


def write(name, content):
    (STATE / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return STATE / name


def begin():
    """Starts everything, and returns when pods can run."""
    STATE.mkdir()
    os.environ["PATH"] = os.pathsep.join(map(str, [DEBIAN / "usr/bin", DEBIAN / "usr/sbin", os.environ["PATH"], TARGET / "kubernetes/bin"]))
    os.environ.update(KUBECONFIG=str(STATE / "kubeconfig"), HOME=str(STATE))
    prepare_host()
    mount_volumes()
    start_control_plane()
    start_node()
    apply({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
           "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
           "volumeBindingMode": "WaitForFirstConsumer"})
    wait_for("a host that is ready", lambda: answers("kubectl", "wait", "--for=condition=Ready", "node/rig", "--timeout=5s"))


def prepare_host():
    """Hides the directories and settings of the machine that the kubelet would change."""
    for directory in ["/var/lib", "/usr/libexec", "/opt"]:
        own = STATE / directory.strip("/").replace("/", "-")
        own.mkdir()
        if directory == "/var/lib":
            # The image gets the licences of its tools from this database.
            run("cp", "-r", "/var/lib/dpkg", own)
        run("mount", "--bind", own, directory)
    run(f"mkdir {STATE}/etc {STATE}/etc-work; mount -t overlay overlay -o lowerdir=/etc,upperdir={STATE}/etc,workdir={STATE}/etc-work /etc")
    run(f"rm -f /etc/resolv.conf; printf 'nameserver {HOST}\\nsearch cluster.local\\noptions ndots:5\\n' > /etc/resolv.conf")
    run("mount --make-rshared /")
    for setting, value in {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
                           "kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000}.items():
        run("mount", "--bind", write(setting.replace("/", "-"), f"{value}\n"), f"/proc/sys/{setting}")
    run(f"ip link add cni0 address 02:00:00:00:00:01 type bridge; ip link set cni0 up promisc on; "
        f"ip address add {HOST}/{PODS.split('/')[1]} dev cni0 {'nodad' if ':' in HOST else ''}; ip route add {SERVICES} dev cni0")
    forward = (["ipv6/conf/all/forwarding", "bridge/bridge-nf-call-ip6tables"] if ":" in HOST
               else ["ipv4/ip_forward", "bridge/bridge-nf-call-iptables"])
    for setting in forward:
        run(f"echo 1 > /proc/sys/net/{setting}")
    profiles = STATE / "var-lib/kubelet/seccomp/profiles"
    profiles.mkdir(parents=True)
    shutil.copy(CHART / "seccomp.json", profiles / "weir.json")


def mount_volumes() -> None:
    """Gives the volumes a file system of their own, because nodes refuse pins and evict by the used share of their disk.

    The image is sparse, and the kernel frees it when the rig ends.
    """
    image = STATE / "volumes.img"
    VOLUMES.mkdir()
    run("truncate", "-s", "64G", image)
    run("mkfs.ext4", "-q", "-m", "0", "-E", "lazy_journal_init=1", image)
    run("mount", "-o", "loop,discard,noinit_itable", image, VOLUMES)
    image.unlink()
    # The kubelet keeps each emptyDir there.
    run(f"mkdir {VOLUMES}/pods /var/lib/kubelet/pods; mount --bind {VOLUMES}/pods /var/lib/kubelet/pods; "
        "mount --make-private /var/lib/kubelet/pods; mount --make-shared /var/lib/kubelet/pods")


def start_control_plane():
    """It has hosts of its own in real clusters, so here it gives way to the pods."""
    token, key = secrets.token_hex(16), STATE / "account.key"
    run("openssl", "genrsa", "-out", key, "2048")
    start("etcd", "nice", "etcd", f"--data-dir={STATE}/etcd", "--unsafe-no-fsync")
    start("apiserver", "nice", "kube-apiserver", "--allow-privileged",
          "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={STATE}/certs",
          f"--advertise-address={HOST}", f"--bind-address={HOST}", f"--service-cluster-ip-range={SERVICES}", "--authorization-mode=RBAC",
          f"--token-auth-file={write('tokens', f'{token},rig,1,system:masters')}", "--kubelet-preferred-address-types=InternalIP",
          f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}", "--service-account-issuer=https://rig")
    authority = f"{STATE}/certs/apiserver.crt"
    config = write("kubeconfig", {
        "apiVersion": "v1", "kind": "Config", "current-context": "rig", "users": [{"name": "rig", "user": {"token": token}}],
        "clusters": [{"name": "rig", "cluster": {"server": f"https://{IN_URL}:6443", "certificate-authority": authority}}],
        "contexts": [{"name": "rig", "context": {"cluster": "rig", "user": "rig"}}]})
    config.chmod(0o600)
    wait_for("the API server", lambda: answers("kubectl", "get", "--raw", "/readyz"))
    alone = [f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"]
    # On a busy machine, the only host must not count as lost.
    start("controllers", "nice", "kube-controller-manager", *alone, f"--root-ca-file={authority}",
          f"--service-account-private-key-file={key}",
          "--node-monitor-grace-period=1h", "--pvclaimbinder-sync-period=2s")
    start("scheduler", "nice", "kube-scheduler", *alone)


def start_node():
    config = os.environ["KUBECONFIG"]
    (STATE / "cni").mkdir()
    write("cni/rig.conflist", {"cniVersion": "1.0.0", "name": "rig", "plugins": [{
        "type": "bridge", "bridge": "cni0", "isDefaultGateway": True, "hairpinMode": True,
        "ipam": {"type": "host-local", "ranges": [[{"subnet": PODS, "gateway": HOST}]]}}]})
    start("containerd", "containerd", "--config", write("containerd.toml", f"""
        version = 2
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "localhost/pause:1"
        restrict_oom_score_adj = true
        disable_apparmor = true
        disable_hugetlb_controller = true
        cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{STATE}/cni" }}"""))
    wait_for("containerd", lambda: answers("ctr", "version"))
    load(pause_image())
    no_eviction = dict.fromkeys(["memory.available", "nodefs.available", "nodefs.inodesFree", "imagefs.available"], "0%")
    start("kubelet", "kubelet", f"--kubeconfig={config}", f"--node-ip={HOST}", "--node-labels=topology.kubernetes.io/zone=zone-a",
          "--config", write("kubelet.json", {
              "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "cgroupDriver": "cgroupfs",
              "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock", "protectKernelDefaults": True, "failSwapOn": False,
              "oomScoreAdj": int(run("cat /proc/self/oom_score_adj")), "maxOpenFiles": 20000, "imageGCHighThresholdPercent": 100,
              "evictionHard": no_eviction, "clusterDNS": [HOST], "clusterDomain": "cluster.local", "resolvConf": "", "syncFrequency": "20s",
              "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"}}))
    start("proxy", "kube-proxy", f"--kubeconfig={config}", "--proxy-mode=iptables", "--conntrack-max-per-core=0",
          f"--oom-score-adj={run('cat /proc/self/oom_score_adj').strip()}")
    # As in most clusters, a name keeps its old address for 30 s.
    start("dns", "coredns", "-conf", write("Corefile", f""". {{
        bind {HOST}
        kubernetes cluster.local {{
            kubeconfig {config} rig
            ttl 30
        }}
        cache 30
    }}"""))


def pause_image():
    """The image that holds the namespaces of a pod: `sleep` of BusyBox."""
    return busybox_image("pause", ["sleep"])


def busybox_image(name, programs):
    """An image that has BusyBox under each of these paths."""
    def tar(files):
        out = io.BytesIO()
        with tarfile.open(fileobj=out, mode="w") as archive:
            for name, content in files.items():
                entry = tarfile.TarInfo(name)
                entry.size, entry.mode = len(content), 0o755
                archive.addfile(entry, io.BytesIO(content))
        return out.getvalue()

    layer = tar(dict.fromkeys(programs, next(DEBIAN.glob("**/bin/busybox")).read_bytes()))
    config = {"architecture": run("dpkg --print-architecture").strip(), "os": "linux", "config": {"Entrypoint": ["/sleep", "1000000"]},
              "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]}}
    manifest = [{"Config": "config.json", "RepoTags": [f"localhost/{name}:1"], "Layers": ["layer.tar"]}]
    path = STATE / f"{name}.tar"
    path.write_bytes(tar({"layer.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}))
    return path


def load(image):
    """Puts an image on the host, and returns its name."""
    return run("ctr", "-n", "k8s.io", "images", "import", image).split()[1]


def load_weir(*tags, binary=None):
    """Puts the image of `cargo xtask package` on the host, also under further tags."""
    name = load(package("image", binary))
    for tag in tags:
        run("ctr", "-n", "k8s.io", "images", "tag", "--force", name, f"{name.rpartition(':')[0]}:{tag}")


def add_volumes(count):
    """Local volumes that fit every claim. Nobody erases a released one, so each serves one claim."""
    first = len(list(VOLUMES.glob("volume-*")))
    objects = []
    for name in (f"volume-{number}" for number in range(first, first + count)):
        (VOLUMES / name).mkdir(parents=True)
        on_host = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["rig"]}]}]}
        objects.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
            "storageClassName": "local", "capacity": {"storage": "10Ti"}, "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(VOLUMES / name)}, "nodeAffinity": {"required": on_host}}})
    apply(*objects)


def volume_of(claim):
    """The directory on the host that has the files of a claim."""
    return VOLUMES / get("pvc", claim)["spec"]["volumeName"]
