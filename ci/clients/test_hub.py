"""The routes of the hub, with its own client: `HF_ENDPOINT` names a cluster in front of a hub that the test runs."""

import base64
import io
import json
import os
import subprocess
import sys
import time

import huggingface_hub as hf
import pytest
from harness import data, runs
from harness.cluster import Cluster
from harness.hub import Handler, Hub
from harness.node import binary
from harness.readers import together, wait_for
from harness.tier import ask
from harness.wire import once
from huggingface_hub import constants, errors
from huggingface_hub.utils._runtime import is_xet_available

FILES = {"config.json": b"{}", "empty": b"", "a b/é+%#?.txt": b"odd", "weights.bin": data.content("weights", 5 << 20)}


def own(name):
    """Files with other contents than those of every other repository."""
    return {path: body and body + name.encode() for path, body in FILES.items()}


def on_disk(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*")
            if path.is_file() and ".cache" not in path.relative_to(directory).parts}


class Site:
    """Three hosts that trust loopback as the user `lab`."""

    def __init__(self, base, **more):
        self.hub, self.base, self.count = Hub(), base, 0
        auth = {"tokens": True, "trusted_networks": [{"network": "127.0.0.0/8", "user": "lab", "access": "read"}]}
        self.cluster = Cluster(base, hosts=3, token_key="a key for the tokens of this test", mountpaths=1, shards=2, auth=auth, **more)
        self.hub.name_in(*self.cluster.nodes)
        self.cluster.start()
        self.admin = self.cluster.nodes[0].token()

    def api(self, node=0, token=False):
        return hf.HfApi(endpoint=f"{self.cluster.nodes[node % 3].url}/v1/hf", token=token)

    def directory(self):
        self.count += 1
        return self.base / f"client-{self.count}"

    def download(self, name, node=0, token=False, directory=None, **options):
        """The files of a repository, as a client without a cache gets them."""
        directory = directory or self.directory()
        self.api(node, token).snapshot_download(name, cache_dir=directory, max_workers=2, **options)
        return on_disk(next(directory.glob("*/snapshots/*")))

    def get(self, path, token=None, method="GET", node=0, headers=()):
        headers = [*headers, *([("Authorization", f"Bearer {token}")] if token else [])]
        return once(self.cluster.nodes[node].port, method, f"/v1/hf/{path}", headers=headers)

    def weir(self, *words, token=None, **variables):
        token = self.admin if token is None else token
        command = [binary(), *words, "--endpoint", self.cluster.url, *(["--token", token] if token else [])]
        done = subprocess.run(command, capture_output=True, text=True, env=os.environ | variables)
        assert done.returncode == 0, done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def site(scratch):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(constants, "HF_HUB_DISABLE_XET", False)
        patch.setattr(constants, "HF_HUB_DISABLE_TELEMETRY", True)
        assert is_xet_available()
        site = Site(scratch("hub"))
        # No call may fall back to the public hub.
        template = constants.HUGGINGFACE_CO_URL_TEMPLATE.replace(constants.ENDPOINT, site.api().endpoint)
        patch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", template)
        patch.setattr(constants, "ENDPOINT", site.api().endpoint)
        site.hub.add("first/use", FILES)
        site.download("first/use")
        site.weir("cache", "set", "hf://api", "--max-age", "1s")
        yield site
        for node in site.cluster.nodes:
            node.kill9()


@pytest.fixture
def hub(site):
    site.hub.reset()
    return site.hub


def test_files_have_a_cache_status(site, hub):
    commit = hub.add("org/status", own("status")).branches["main"]
    for name in "config.json", "weights.bin":
        answers = [site.get(f"org/status/resolve/{commit}/{name}", node=node) for node in (0, 1, 2, 0)]
        assert [answer.header("cache-status") for answer in answers] == ["weir; fwd=miss"] + ["weir; hit"] * 3


@pytest.mark.usefixtures("site")
def test_the_client_follows_redirects_unless_it_needs_its_own_token(scratch):
    site = Site(scratch("redirecting"), redirect={"networks": ["127.0.0.0/8"]}, audit={"log": "all"})
    try:
        for name, tokens in (("org/gated", {"hf_ann"}), ("org/public", None)):
            site.hub.add(name, own(name), tokens=tokens)
            # The weights get hot, so their readers leave the first node even if it is the owner.
            assert all(site.download(name, token="hf_ann") == own(name) for _ in range(6))

        def elsewhere():
            return "".join(path.read_text() for node in site.cluster.nodes[1:] for path in node.state.glob("audit/*"))

        wait_for(lambda: "org/public/resolve" in elsewhere())
        assert "org/gated" not in elsewhere()
    finally:
        for node in site.cluster.nodes:
            node.kill9()


def test_32_cold_clients_cost_the_hub_each_file_once(site, hub):
    files = own("crowd")
    commit = hub.add("org/crowd", files).branches["main"]
    directories = [site.directory() for _ in range(32)]
    clients = [lambda n=n: site.download("org/crowd", n, directory=directories[n], revision=commit) for n in range(32)]
    assert together(clients) == [files] * 32
    assert +hub.sent == {path: len(body) for path, body in files.items() if body}
    assert len([path for path in hub.requests if path.startswith("/api/") and "/revision/" not in path]) == 1, hub.requests
    hub.reset()
    time.sleep(1.1)
    assert [site.download("org/crowd", node, revision=commit) for node in range(3)] == [files] * 3
    # Only the gate of the commit has an age.
    assert set(hub.requests) <= {f"/api/models/org/crowd/revision/{commit}"}


def test_a_download_keeps_its_commit_while_the_branch_moves(site, hub):
    repository = hub.add("org/moving", old := own("old"))
    url = hf.hf_hub_url("org/moving", "weights.bin", endpoint=site.api().endpoint)
    before = hf.get_hf_file_metadata(url, token=False)
    commit = repository.commit(new := own("new"))
    wait_for(lambda: site.api().model_info("org/moving").sha == commit)
    assert site.get(before.location.split("/v1/hf/")[1]).body == old["weights.bin"]
    assert site.download("org/moving") == new
    assert site.download("org/moving", revision=before.commit_hash) == old


def test_trees_paths_and_refs(site, hub):
    files = {f"d{n % 3}/sub/{n:05}": b"x" for n in range(6000)} | {"d0-": b"y"} | FILES
    hub.add("org/many", files, kind="datasets").commit(FILES, branch="refs/pr/1")
    api, of = site.api(1), {"repo_id": "org/many", "repo_type": "dataset"}
    assert sorted(api.list_repo_files(**of)) == sorted(files)
    assert sorted(api.list_repo_files(**of, revision="refs/pr/1")) == sorted(FILES)
    assert {entry.path for entry in api.list_repo_tree(**of)} == {path.split("/")[0] for path in files}
    assert [entry.path for entry in api.list_repo_tree(**of, path_in_repo="a b")] == ["a b/é+%#?.txt"]
    found = api.get_paths_info(**of, paths=["d1", "absent", "weights.bin"])
    assert [entry.path for entry in found] == ["d1", "weights.bin"] and found[1].lfs.size == 5 << 20
    assert {branch.name for branch in api.list_repo_refs(**of).branches} == {"main", "refs/pr/1"}
    with hf.HfFileSystem(endpoint=api.endpoint, token=False).open("datasets/org/many/weights.bin", block_size=4096) as file:
        file.seek(3_000_000)
        assert file.read(100) == FILES["weights.bin"][3_000_000:3_000_100]
    assert hub.sent["weights.bin"] <= 2 << 20


def test_expanded_trees_and_paths_are_those_of_the_hub(site, hub):
    files = {f"d/a b/é {n:03}": b"x" for n in range(120)} | own("expanded")
    commit = hub.add("org/expanded", files, kind="datasets").branches["main"]
    of, direct = {"repo_id": "org/expanded", "repo_type": "dataset", "expand": True}, hf.HfApi(endpoint=hub.url, token=False)

    def rows(entries):
        return sorted((entry.path, entry.last_commit.oid) for entry in entries)

    for node, more in enumerate([{}, {"recursive": True}, {"path_in_repo": "d/a b"}]):
        assert rows(site.api(node).list_repo_tree(**of, **more)) == rows(direct.list_repo_tree(**of, **more))
    found = site.api(1).get_paths_info(**of, paths=[*files, "absent"])
    assert rows(found) == [(path, commit) for path in sorted(files)] and not any(entry.xet_hash for entry in found)
    assert hf.HfFileSystem(endpoint=site.api().endpoint, token=False).modified("datasets/org/expanded/config.json").year == 2025
    with pytest.raises(errors.EntryNotFoundError):
        list(site.api().list_repo_tree(**of, path_in_repo="absent"))
    page = site.get("api/datasets/org/expanded/tree/main?limit=2")
    assert len(json.loads(page.body)) == 2 and f"/tree/{commit}/?limit=2&cursor=2>" in page.header("link")


def test_expanded_information_is_the_hubs_and_outlasts_an_outage(site, hub):
    for node, kind in enumerate(["model", "dataset", "space"]):
        repository = hub.add("org/facts", FILES, kind=f"{kind}s")
        repository.facts = {"likes": 7}
        info = site.api(node).repo_info("org/facts", repo_type=kind, expand=["likes", "sha"])
        assert (info.likes, info.sha, info.siblings) == (7, repository.branches["main"], None)
    assert site.api().model_info("org/facts", securityStatus=True).security_repo_status == {"scansDone": True}
    with pytest.raises(errors.BadRequestError, match="Invalid option"):
        site.api().model_info("org/facts", expand=["nonsense"])
    repository.facts["likes"] = 8
    wait_for(lambda: site.api().space_info("org/facts", expand=["sha", "likes"]).likes == 8)
    hub.failure = "down"
    hub.reset()

    def is_served_after_a_failure():
        has_failed = bool(hub.requests)
        assert site.api().space_info("org/facts", expand=["likes", "sha"]).likes == 8
        return has_failed

    try:
        wait_for(is_served_after_a_failure)
    finally:
        hub.failure = None


def test_a_parameter_that_is_not_passed_on_is_refused(site, hub):
    for path, status in [("api/models/first/use?sort=likes", 501), ("api/models/first/use/refs?expand=true", 501),
                         ("api/whoami-v2?full=1", 501), ("first/use/resolve/main/empty?version=2", 501),
                         ("api/models/first/use/tree/main?expand=perhaps", 400), (f"api/models/first/use?expand={'x' * 1000}", 501),
                         ("api/models/first/use/tree/main/%2E%2E%2F%2E%2E?expand=true", 400),
                         ("first/use/resolve/main/empty?download=true", 307)]:
        assert site.get(path).status == status, path
    assert not any(".." in path for path in hub.requests)


@pytest.fixture
def squashed(site, hub, request):
    """Makes repositories whose commit the cluster has cached for an hour, and the hub has dropped. Their owners differ."""

    def squashed(first_use, branch="main"):
        for node in range(3):
            name = f"org/squashed-{abs(hash(request.node.name))}-{node}"
            repository = hub.add(name, files := own(name))
            repository.commit(files, branch)
            site.weir("cache", "set", f"hf://api/models/{name}@", "--max-age", "1h")
            first_use(site.api(node), name)
            files = files | {"config.json": b"changed"}
            yield site.api(node), name, files, repository.squash(files, branch)

    return squashed


def read(api, name, path, directory, **options):
    with open(api.hf_hub_download(name, path, cache_dir=directory, **options), "rb") as file:
        return file.read()


@pytest.mark.parametrize("branch", ["main", "refs/pr/1"])
def test_a_file_that_a_squash_has_kept_downloads(site, squashed, branch):
    for api, name, files, commit in squashed(lambda api, name: read(api, name, "empty", site.directory(), revision=branch), branch):
        assert read(api, name, "weights.bin", site.directory(), revision=branch) == files["weights.bin"]
        assert api.model_info(name, revision=branch).sha == commit


def test_a_file_that_a_squash_has_changed_never_gets_the_old_hash(site, squashed):
    for api, name, _, _ in squashed(lambda api, name: read(api, name, "empty", site.directory())):
        with pytest.raises(errors.RevisionNotFoundError):
            read(api, name, "config.json", site.directory())
        assert read(api, name, "config.json", site.directory()) == b"changed"


@pytest.mark.parametrize("call", ["tree", "paths", "information", "file"])
def test_a_call_that_finds_its_commit_gone_renews_the_branch(site, squashed, call):
    for api, name, files, commit in squashed(lambda api, name: api.auth_check(name)):
        if call == "tree":
            assert sorted(api.list_repo_files(name)) == sorted(files)
        elif call == "paths":
            assert api.get_paths_info(name, "empty", expand=True)[0].last_commit.oid == commit
        elif call == "information":
            assert api.model_info(name).sha == commit
        else:
            assert read(api, name, "config.json", site.directory()) == b"changed"


def test_errors_are_those_of_the_hub(site, hub):
    api, commit = site.api(2), hub.repositories["models", "first/use"].branches["main"]
    with pytest.raises(errors.RepositoryNotFoundError):
        api.model_info("org/absent")
    for revision in ("absent", "0" * 40):
        with pytest.raises(errors.RevisionNotFoundError, match=f"first/use has no branch, tag or commit {revision}"):
            api.model_info("first/use", revision=revision)
    with pytest.raises(errors.EntryNotFoundError):
        api.hf_hub_download("first/use", "absent", cache_dir=site.directory())
    with pytest.raises(errors.EntryNotFoundError):
        list(api.list_repo_tree("first/use", "absent"))
    assert not api.file_exists("first/use", "a b")
    for node in range(3):
        beyond = site.get(f"first/use/resolve/{commit}/config.json", node=node, headers=[("Range", "bytes=9-")])
        assert (beyond.status, beyond.header("content-range")) == (416, "bytes */2")
    with pytest.raises(errors.HfHubHTTPError, match="takes no uploads"):
        api.upload_file(path_or_fileobj=io.BytesIO(b"x"), path_in_repo="x", repo_id="first/use", token="hf_any")


def test_an_old_name_leads_to_the_same_files(site, hub):
    hub.repositories["models", "use"] = hub.repositories["models", "first/use"]
    assert site.download("use") == FILES
    assert not hub.sent


@pytest.mark.parametrize("private", [False, True], ids=["gated", "private"])
def test_only_accepted_callers_get_anything(site, hub, private):
    name = f"org/closed-{private}"
    repository = hub.add(name, files := own(name), tokens={"hf_ann"}, private=private)
    commit = repository.branches["main"]
    assert [site.download(name, node, "hf_ann") for node in range(3)] == [files] * 3
    paths = [f"{name}/resolve/{commit}/config.json", f"{name}/resolve/main/weights.bin", f"api/models/{name}",
             f"api/models/{name}/tree/{commit}", f"api/models/{name}/refs"]
    reader = site.cluster.nodes[0].token("--read-only")
    for token in (None, "hf_bob", reader):
        for node, path in enumerate(paths):
            assert site.get(path, token, node=node % 3).header("x-error-code") == ("RepoNotFound" if private else "GatedRepo")
    with pytest.raises(errors.RepositoryNotFoundError if private else errors.GatedRepoError):
        site.download(name, token="hf_bob")
    # The other APIs do not show the cached objects either.
    port = site.cluster.nodes[0].port
    for bucket, inner in (("gated", f"models/{name}@{commit}/config.json"), ("api", f"models/{name}@{commit}/tree")):
        assert ask(port, "GET", f"/v1/objects/{bucket}/{inner}?namespace=@hf").status == 403
        assert ask(port, "GET", f"/s3/{bucket}/{inner}").status in (403, 404)
    assert ask(port, "GET", f"/v1/objects/models/{name}@{commit}/config.json?namespace=@hf").status in (403, 404)
    assert not any(b"hf_ann" in node.log_path.read_bytes() for node in site.cluster.nodes)
    repository.tokens.clear()
    wait_for(lambda: site.get(paths[0], "hf_ann").status in (403, 404))


def test_shards_differ_after_a_request_without_an_accepted_token(site, hub):
    files = {f"model-{number}.safetensors": data.content(f"shard {number}", 200_000) for number in range(3)}
    hub.add("org/sharded", files, tokens={"hf_ann"})
    assert site.get("api/models/org/sharded/tree/main", site.admin).status == 403
    assert site.download("org/sharded", token="hf_ann") == files


def test_weirs_own_rights_hold(site, hub):
    hub.add("org/shared", files := own("shared"), tokens={"hf_ann"})
    site.weir("prefetch", "hf://models/org/shared", token="", HF_TOKEN="hf_ann")
    site.weir("user", "add", "ann", "--read", "hf://models/first/")
    site.weir("user", "add", "bob", "--read", "hf://gated/models/org/shared")
    ann, bob = (site.cluster.nodes[0].token("--user", user) for user in ("ann", "bob"))
    assert site.download("first/use", token=ann) == FILES
    assert site.download("org/shared", token=bob) == files
    hub.reset()
    assert site.get("api/models/org/shared", ann).status == site.get("api/models/first/use", bob).status == 403
    assert site.get("api/models/first/use", ann[:-2]).status == 401
    assert hub.requests == []


def test_a_bucket_may_have_any_name_of_these_routes(site):
    port, headers = site.cluster.nodes[0].port, [("Authorization", f"Bearer {site.admin}")]
    for bucket in ("api", "models", "gated"):
        order = json.dumps({"action": "create-bck"}).encode()
        assert ask(port, "POST", f"/v1/buckets/{bucket}?provider=ais", order, headers).status == 200
        assert once(port, "PUT", f"/{bucket}/org/x/resolve/main/y", b"own", headers).status == 200
        assert once(port, "GET", f"/{bucket}/org/x/resolve/main/y").body == b"own"


@pytest.mark.parametrize("before, after", [(None, {"hf_ann"}), ({"hf_ann"}, None)], ids=["gated later", "opened later"])
def test_the_gate_of_a_commit_ages(site, hub, before, after):
    name = f"org/turning-{bool(before)}"
    repository = hub.add(name, files := own(name), tokens=before)
    target = f"{name}/resolve/{repository.branches['main']}/config.json"
    assert site.download(name, token="hf_ann") == files and site.get(target, "hf_ann").status == 200
    repository.tokens = after
    wait_for(lambda: [site.get(target, node=node).status for node in range(3)] == [401 if after else 200] * 3)
    assert site.download(name, token="hf_ann" if after else False) == files
    wait_for(lambda: bool(site.api(0, "hf_ann").model_info(name).gated) == bool(after))


def test_the_limit_of_one_token_is_passed_on_and_stops_no_other(site, hub):
    hub.add("org/limited", files := own("limited"), tokens={"hf_eager", "hf_calm"})
    hub.limited = {"hf_eager"}
    for node in range(3):
        answer = site.get("org/limited/resolve/main/config.json", "hf_eager", node=node)
        assert answer.status == 429 and 100 < int(answer.header("retry-after")) <= 201, answer
        assert answer.header("ratelimit") == f'"api";r=0;t={answer.header("retry-after")}'
    assert site.download("org/limited", token="hf_calm") == files


def test_by_default_a_branch_is_current_and_a_commit_needs_no_request(scratch):
    site = Site(scratch("exact"))
    try:
        repository = site.hub.add("org/exact", {"a": b"0"})
        for number, branch in enumerate(["main"] * 6 + ["new"]):
            # The absence of a branch is not remembered either.
            assert site.get(f"org/exact/resolve/{branch}/a", node=number % 3).status == (307 if branch == "main" else 404)
            commit = repository.commit({"a": b"%d" % number}, branch)
            assert [site.api(node).model_info("org/exact", revision=branch).sha for node in range(3)] == [commit] * 3
        assert site.download("org/exact", revision=commit) == {"a": b"6"}
        site.hub.reset()
        assert site.download("org/exact", 1, revision=commit) == {"a": b"6"} and not site.hub.requests
        site.hub.failure = 429
        assert site.download("org/exact", revision="new") == {"a": b"6"}
    finally:
        for node in site.cluster.nodes:
            node.kill9()
        site.hub.shutdown()


def test_a_token_fetches_public_files_while_the_hub_limits_the_cluster(scratch):
    site = Site(scratch("limited"))
    try:
        repository = site.hub.add("org/open", files := own("open") | {"late": b"late"})
        below = f"org/open/resolve/{repository.branches['main']}/"
        assert site.get(below + "empty", "hf_ann").status == 200
        site.hub.limited = {""}
        assert site.get(below + "config.json").status == 429
        for node in range(3):
            part = site.get(below + "weights.bin", "hf_ann", node=node, headers=[("Range", f"bytes={node << 21}-{node << 21}")])
            assert part.body == files["weights.bin"][node << 21:][:1], part
        assert site.get(below + "config.json", "hf_ann").body == site.get(below + "config.json").body == files["config.json"]
        # The cluster still takes the repository for public, so everybody would get what this token fetches.
        repository.tokens = {"hf_ann"}
        site.get(below + "late", "hf_ann")
        assert site.get(below + "late").status in (401, 429)
    finally:
        for node in site.cluster.nodes:
            node.kill9()
        site.hub.shutdown()


def test_the_calls_of_other_clients(site, hub):
    commit = hub.add("org/kernel", FILES, kind="kernels").branches["main"]
    assert site.get(f"kernels/org/kernel/raw/{commit}/config.json").body == b"{}"
    assert site.get("kernels/org/kernel/raw/main/weights.bin").body.endswith(b"\nsize 5242880\n")
    assert site.get("kernels/org/kernel/raw/main/absent", method="HEAD").status == 404
    empty = site.get(f"kernels/org/kernel/resolve/{commit}/empty", headers=[("Range", "bytes=0-0")])
    assert (empty.status, empty.header("content-range")) == (200, "bytes */0")
    for body, status, found in [(b'{"paths": ["empty", "absent"], "expand": true}', 200, 1), (b'{"paths": "empty"}', 200, 1),
                                (b'{"paths": 1}', 400, 0), (b'["empty"]', 400, 0)]:
        answer = once(site.cluster.nodes[0].port, "POST", "/v1/hf/api/kernels/org/kernel/paths-info/main", body)
        assert (answer.status, answer.body.count(b'"path"')) == (status, found), body


def test_a_login_takes_a_token_of_the_hub_or_of_weir(site, hub):
    hub.accounts = {"hf_ann": "ann", "hf_bob": "bob"}
    for node, (token, name) in enumerate(hub.accounts.items()):
        account = site.api(node, token).whoami()
        assert (account["name"], account["auth"]["accessToken"]["role"], "email" in account) == (name, "read", False)
    assert site.api(0, site.admin).whoami() == site.api(0, f"hf_{site.admin}").whoami()
    assert site.get("api/whoami-v2", "hf_wrong").status == site.get("api/whoami-v2").status == 401


def test_a_token_may_be_the_password_of_the_url(site, hub):
    hub.accounts = {"hf_ann": "ann", "of-a-proxy": "nobody"}
    for pair, status in [("any:hf_ann", 200), (f":{site.admin}", 200), (f"any:hf_{site.admin}", 200), ("any:hf_wrong", 401),
                         (f"any:{site.admin}x", 401), ("hf_ann", 401), ("any:", 401), ("any:of-a-proxy", 401),
                         ("any:hf_ann\r\nX: y", 401)]:
        basic = [("Authorization", f"Basic {base64.b64encode(pair.encode()).decode()}")]
        assert site.get("api/whoami-v2", headers=basic).status == status, pair
    for field in ("bearer hf_ann", "Bearer  hf_ann", f"Bearer   {site.admin}"):
        assert site.get("api/whoami-v2", headers=[("Authorization", field)]).status == 200, field


def test_a_mirror_need_not_know_expand(site, hub):
    hub.add("org/mirrored", files := own("mirrored"))
    hub.knows_expand = False
    try:
        assert site.download("org/mirrored") == files
        assert site.get("api/models/org/mirrored/tree/main?expand=true").status == 502
    finally:
        hub.knows_expand = True


def test_a_denial_binds_administrators_on_these_routes(site, hub):
    hub.add("org/banned", FILES)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::models/org/banned/*"}
    site.weir("bucket", "policy", "set", "hf://models", json.dumps({"Statement": [deny]}))
    for path, status in (("org/banned/resolve/main/empty", 403), ("api/models/org/banned", 403), ("api/models/first/use", 200)):
        assert site.get(path, site.admin).status == site.get(path).status == status, path
    site.weir("bucket", "policy", "rm", "hf://models")


@pytest.mark.parametrize("failure", ["down", 429])
def test_a_prefetched_repository_loads_without_the_hub(site, hub, failure):
    name = f"org/kept-{failure}"
    hub.add(name, files := own(name))
    # Old names have no owner.
    name = f"old-{failure}"
    hub.repositories["models", name] = hub.repositories["models", f"org/kept-{failure}"]
    site.weir("prefetch", f"hf://models/{name}")
    assert +hub.sent == {path: len(body) for path, body in files.items() if body}
    hub.failure = failure
    try:
        for node in site.cluster.nodes if failure == "down" else []:
            node.stop()
            node.launch()
            site.cluster.wait()
        time.sleep(2.1)
        assert [site.download(name, node) for node in range(3)] == [files] * 3
        assert site.get("api/models/org/never-seen").status in ((429,) if failure == 429 else (502, 503))
    finally:
        hub.failure = None


@pytest.mark.parametrize("login", ["variable", "file"])
def test_weir_run_caches_a_gated_model_with_the_users_own_token(tmp_path, login):
    hub = Hub()
    hub.add("org/gated", FILES, tokens=["hf_own"])
    (tmp_path / ".cache/huggingface").mkdir(parents=True)
    if login == "file":
        (tmp_path / ".cache/huggingface/token").write_text("hf_own\n")
    env = runs.variables(hub.url, tmp_path, HF_ENDPOINT=hub.url, HF_TOKEN="hf_own" if login == "variable" else None,
                         AWS_ACCESS_KEY_ID=None, AWS_SECRET_ACCESS_KEY=None)
    code = "import huggingface_hub as hf, sys; hf.snapshot_download('org/gated', local_dir=sys.argv[1])"
    try:
        cold, warm = (runs.run(env, sys.executable, "-c", code, name) for name in ("cold", "warm"))
    finally:
        hub.shutdown()
    assert on_disk(tmp_path / "cold") == on_disk(tmp_path / "warm") == FILES
    assert runs.summary(cold.stderr)["origin"] != runs.summary(warm.stderr)["origin"] == "0 B"


class Uncached(Handler):
    """The calls that Weir does not cache."""

    def answer(self, path, query):
        url = f"{self.server.url}/org/new"
        commit = {"id": "1" * 40, "authors": [], "date": "2025-03-04T05:06:07.000Z", "title": "t", "message": ""}
        documents = {
            "/api/models": [{"id": "org/found"}],
            "/api/models/org/model/commits/main": [commit],
            "/api/repos/create": {"url": url},
            "/api/models/org/new/preupload/main": {"files": [{"path": "a.txt", "uploadMode": "regular", "shouldIgnore": False}]},
            "/api/models/org/new/commit/main": {"commitUrl": f"{url}/commit/{commit['id']}", "commitOid": commit["id"]},
            "/oauth/token": {"access_token": "renewed"},
        }
        if path == "/api/models/org/old/commits/main":
            return self.reply(307, Location="/api/models/org/model/commits/main")
        if path not in documents:
            return super().answer(path, query)
        self.server.tokens.add(self.headers["Authorization"])
        return self.reply(200, documents[path], Content_Type="application/json")


def test_weir_run_passes_the_calls_on_that_it_does_not_cache(tmp_path):
    hub = Hub()
    hub.RequestHandlerClass, hub.tokens = Uncached, set()
    code = """
import huggingface_hub as hf, os, urllib.request
api = hf.HfApi(token="hf_of_the_program")
print(*[model.id for model in api.list_models(search="found")], len(api.list_repo_commits("org/old")), api.create_repo("org/new").repo_id,
      api.upload_file(path_or_fileobj=b"text", path_in_repo="a.txt", repo_id="org/new").repo_url.repo_id,
      urllib.request.urlopen(os.environ["HF_ENDPOINT"] + "/oauth/token", b"grant_type=refresh_token").read().decode())"""
    try:
        done = runs.run(runs.variables(hub.url, tmp_path, HF_ENDPOINT=hub.url, HF_TOKEN="hf_of_the_run"), sys.executable, "-c", code)
    finally:
        hub.shutdown()
    assert done.stdout == 'org/found 1 org/new org/new {"access_token": "renewed"}\n'
    assert hub.tokens == {"Bearer hf_of_the_program", None}
