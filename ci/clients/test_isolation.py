"""A host that clients reach, and other hosts do not, serves no replaced object, and soon admits no client."""

import contextlib

import pytest
from faults import CONTROL, DATA, OUTSIDE, PUBLIC, site
from harness.losses import until

pytestmark = [pytest.mark.root, pytest.mark.big]
REJECT = "reject with tcp reset"
TARGET = {"role": "target"}


def isolated(host):
    return host.dropping(f"ip saddr != {OUTSIDE}")


@contextlib.contextmanager
def partitioned(some, others, verdict):
    """A firewall between two groups of hosts. If it resets connections, each takes the other's processes for dead."""
    with contextlib.ExitStack() as rules:
        for hosts, sources in (some, others), (others, some):
            for host in hosts:
                addresses = ", ".join(source.address for source in sources)
                rules.enter_context(host.dropping(f"ip saddr {{ {addresses} }} tcp dport {PUBLIC}-{DATA}", verdict))
        yield


def probes(host):
    return [host.ask("GET", f"/v1/health?{query}=true").status for query in ("in_service", "serving", "prr")]


def stored(owner):
    """The path of a new unprotected object of this host."""
    path = f"/s3/plain/{owner.owned_key('plain')}"
    assert owner.ask("PUT", path, b"old").status == 200
    return path


def remove(healthy, lost, offline=2):
    until("it is offline", lambda: healthy.ask("GET", "/v1/daemon?what=smap").body.count(b"silent_since") == offline)
    healthy.weir("cluster", "remove", "--lost", lost.address)


@pytest.mark.parametrize("place", [0, 2], ids=["leader", "follower"])
def test_an_isolated_host_serves_no_key_that_has_failed_over(tmp_path, place):
    with site(tmp_path) as at:
        hosts = at.start_weir()
        healthy, faulty = hosts[1], hosts[place]
        healthy.weir("cache", "set", "s3://remote/back/", "--write-back")

        def owned(name, places=(("protected", ""), ("remote", "back/"))):
            return [f"/s3/{bucket}/{faulty.owned_key(bucket, prefix + name)}" for bucket, prefix in places]

        replaced, deleted, created = owned("replaced"), owned("deleted"), owned("created")
        unmoved = owned("unmoved", [("plain", ""), ("remote", "")])
        for path in replaced + deleted + unmoved:
            assert healthy.ask("PUT", path, b"old").status == 200
            assert faulty.ask("GET", path).body == b"old"
        with isolated(faulty):
            for path in replaced + created:
                until("the key has failed over", lambda path=path: healthy.ask("PUT", path, b"new").status == 200)
            assert [healthy.ask("DELETE", path).status for path in deleted] == [204] * 2
            assert [faulty.ask(method, path).status for method in ("GET", "HEAD") for path in replaced + deleted + created] == [503] * 12
            assert [faulty.ask("GET", path).status for path in ("/s3/protected", "/s3/remote?prefix=back/")] == [503] * 2
            assert (faulty.ask("GET", unmoved[0]).status, faulty.ask("GET", unmoved[1]).body) == (503, b"old")
            until("it is unready", lambda: probes(faulty) == [503] * 3)
        assert [faulty.ready().ask("GET", path).body for path in replaced + created] == [b"new"] * 4


def test_a_removed_host_serves_no_outdated_object(tmp_path):
    with site(tmp_path) as at:
        healthy, _, faulty = at.start_weir()
        healthy.weir("cache", "set", "s3://remote/fixed*", "--immutable")
        paths = [f"/s3/remote/{faulty.owned_key('remote', prefix)}" for prefix in ("replaced", "fixed", "deleted")]
        s3 = faulty.s3(retries=False)

        def read(path):
            """Repeats the read on one connection, so that the node keeps the object open."""
            return {s3.get_object(Bucket="remote", Key=path.split("/")[-1])["Body"].read() for _ in range(4)}

        for path in paths:
            assert healthy.ask("PUT", path, b"old").status == 200 and read(path) == {b"old"}
        local = stored(faulty)
        with isolated(faulty):
            with pytest.raises(AssertionError, match="stop it first"):
                remove(healthy, faulty)
            with faulty.blocked(PUBLIC):
                remove(healthy, faulty)
            assert [faulty.ask(method, local).status for method in ("GET", "HEAD")] == [503] * 2
            for path in paths[:2]:
                until("the key has moved", lambda path=path: healthy.ask("PUT", path, b"new").status == 200)
                assert read(path) == {b"new"}
            assert healthy.ask("DELETE", paths[2]).status == 204
            assert [faulty.ask(method, paths[2]).status for method in ("HEAD", "GET")] == [404] * 2


def test_a_host_that_was_removed_while_frozen_serves_no_local_object(tmp_path):
    with site(tmp_path) as at:
        healthy, _, faulty = at.start_weir()
        path = stored(faulty)
        with faulty.frozen():
            remove(healthy, faulty)
            until("the key has moved", lambda: healthy.ask("PUT", path, b"new").status == 200)

        def is_unready():
            answer = faulty.ask("GET", path)
            assert answer.status == 503 or answer.body == b"new"
            return probes(faulty) == [503] * 3

        until("it is unready", is_unready)


@pytest.mark.parametrize(("cut_off", "verdict"), [(1, REJECT), (2, "drop")], ids=["rejected", "with-most-targets"])
def test_a_removal_outwaits_a_running_target(tmp_path, cut_off, verdict):
    with site(tmp_path) as at:
        healthy, _, faulty = hosts = at.start_weir([{}, TARGET, TARGET])
        healthy.weir("cache", "set", "s3://remote/back/", "--write-back")
        paths = [stored(faulty), *(f"/s3/remote/{faulty.owned_key('remote', f'back/{number}-')}" for number in range(4))]
        assert [faulty.ask("PUT", path, b"old").status for path in paths] == [200] * 5
        with partitioned(hosts[:-cut_off], hosts[-cut_off:], verdict):
            until("its lease has ended", lambda: probes(faulty)[2] == 503)
            assert faulty.ask("GET", paths[0]).status == (200 if cut_off == 2 else 503)
            with faulty.blocked(PUBLIC):
                remove(healthy, faulty, cut_off)
            assert [faulty.ask("GET", path).status for path in paths] == [503] * 5


def test_targets_that_are_all_cut_off_keep_serving_and_cannot_be_removed(tmp_path):
    with site(tmp_path) as at:
        gateway, *targets = at.start_weir([{}, TARGET, TARGET])
        spare = next(node for node in gateway.top()["nodes"] if node["role"] == "target" and gateway.address in node["address"])
        gateway.weir("cluster", "maintenance", spare["id"])
        gateway.weir("cluster", "wait", "--timeout", 60)
        path = stored(targets[0])

        def is_past_a_simple_majority():
            answer = targets[0].ask("GET", path)
            assert answer.body == b"old"
            return int(answer.header("weir-stale", "0")) > 35_000

        with partitioned([gateway], targets, "drop"):
            until("the lease has ended long ago", is_past_a_simple_majority)
            with targets[0].blocked(PUBLIC), pytest.raises(AssertionError, match="may still serve"):
                remove(gateway, targets[0])


def outdated(owner):
    """The path of an object that its owner has cached without a TTL. A direct write has made it 7 bytes long."""
    owner.weir("cache", "default", "none")
    key = owner.owned_key("remote")
    owner.site.origin.make("remote", key, 3)
    assert [len(owner.ask("GET", f"/s3/remote/{key}").body) for _ in range(4)] == [3] * 4
    owner.site.origin.make("remote", key, 7)
    return f"/s3/remote/{key}"


def test_a_stand_in_that_knows_it_is_cut_off_shows_no_direct_write(tmp_path):
    with site(tmp_path) as at:
        owner, via, _ = at.start_weir([{}, {}, {"role": "gateway"}])
        path = outdated(owner)
        with owner.blocked(CONTROL, DATA, source=via), via.blocked(CONTROL, DATA, source=owner):
            first, second = (host.ask("GET", path) for host in (via, owner))
            assert second.status == 200 and (first.status == 503 or first.body == second.body)


def test_a_holder_that_regains_the_quorum_keeps_its_promise(tmp_path):
    with site(tmp_path) as at:
        gateway, holder, owner = at.start_weir([{}, {"role": "target"}, {"role": "target"}])
        spare = next(node for node in gateway.top()["nodes"] if node["role"] == "target" and gateway.address in node["address"])
        gateway.weir("cluster", "maintenance", spare["id"])
        gateway.weir("cluster", "wait", "--timeout", 60)
        key, s3 = owner.owned_key("protected"), owner.s3(retries=False)
        path = f"/s3/protected/{key}"
        assert holder.ask("PUT", path, b"old").status == 200
        with owner.dropping(f"ip saddr {gateway.address}"), contextlib.ExitStack() as shifted:
            # The owner must be lost first, and the holder must not learn of that.
            until("the owner has no lease", lambda: probes(owner)[2] == 503)
            with holder.dropping(f"ip saddr {gateway.address}"):
                for _ in range(4):
                    assert s3.get_object(Bucket="protected", Key=key)["Body"].read() == b"old"
                shifted.enter_context(isolated(owner))
            until("the key has failed over", lambda: holder.ask("PUT", path, b"new").status == 200)
            with pytest.raises(s3.exceptions.ClientError, match="lost contact"):
                s3.get_object(Bucket="protected", Key=key)


@pytest.mark.parametrize("knows_of_quorum", [False, True])
def test_a_host_without_a_lease_stops_accepting_a_revoked_key(tmp_path, knows_of_quorum):
    with site(tmp_path) as at:
        leader, _, faulty = at.start_weir([{}, {}, {"stale_seconds": 0 if knows_of_quorum else 5}])
        s3 = faulty.s3(retries=False)

        def status():
            try:
                return s3.head_bucket(Bucket="plain")["ResponseMetadata"]["HTTPStatusCode"]
            except s3.exceptions.ClientError as error:
                return error.response["ResponseMetadata"]["HTTPStatusCode"]

        assert status() == 200
        with leader.blocked(CONTROL, source=faulty), faulty.blocked(CONTROL) if knows_of_quorum else isolated(faulty):
            leader.weir("key", "rm", at.key[0])
            until("it refuses clients", lambda: status() == 503)
            assert probes(faulty) == [503] * 3 and faulty.top()["problems"]
        faulty.ready()
        assert status() == 403
