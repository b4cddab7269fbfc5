"""A host that cannot apply the Raft log leaves service, knows it, and returns by itself."""

import pytest
from faults import CONTROL, site
from harness.losses import until

pytestmark = pytest.mark.root

FAULTS = {"state_disk": lambda host: host.state.frozen(), "control_port": lambda host: host.blocked(CONTROL)}
LEADER, FOLLOWER = 0, 2
AT_NIGHT = [("state_disk", FOLLOWER), ("control_port", LEADER), ("control_port", FOLLOWER)]


@pytest.mark.parametrize(("fault", "place"), [("state_disk", LEADER), *(pytest.param(*case, marks=pytest.mark.big) for case in AT_NIGHT)])
def test_a_lagging_host_blocks_no_change_serves_no_old_replica_and_returns(tmp_path, fault, place):
    with site(tmp_path) as at:
        hosts = at.start_weir()
        healthy, faulty = hosts[1], hosts[place]
        path = "/s3/protected/" + faulty.owned_key("protected")
        assert healthy.ask("PUT", path, b"old").status == 200
        with FAULTS[fault](faulty):
            # A change that is in flight at a faulty leader has an unknown outcome.
            assert healthy.ask("PUT", "/s3/first").status in ((200, 503) if place == LEADER else (200,))
            until("the host knows of its mark", lambda: "has taken this node out of service" in faulty.log())
            assert healthy.ask("PUT", "/s3/second").status == 200
            assert healthy.ask("PUT", path, b"new").status == 200
            # It might have missed a revocation.
            assert [faulty.ask("GET", target).status for target in (path, "/s3/plain", "/s3/remote/key", "/v1/users")] == [503] * 4
            assert faulty.metric("weir_raft_leads") == 0
            until("it is not ready", lambda: faulty.ask("GET", "/v1/health?serving=true").status == 503)
            term = healthy.metric("weir_raft_term")
        assert faulty.ready().ask("GET", path).body == b"new"
        assert (healthy.metric("weir_raft_term"), faulty.restarts) == (term, 0)
