"""An expiry is complete although its objects get new commit IDs while it runs."""

import concurrent.futures
import json

from harness.readers import wait_for
from harness.wire import once

RULES = (b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter></Filter>"
         b"<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>")
TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
NAMES, WRITERS = [f"/s3/aged/{number:03}" for number in range(600)], 8


def test_objects_that_are_tagged_meanwhile_expire_too(start):
    """New tags change the commit ID as a sync of replicas does."""
    port = start("tagged").port

    def status():
        answer = once(port, "GET", "/v1/cluster?what=status", b'{"kind": "expire"}')
        return json.loads(answer.body) if answer.status == 200 else {}

    assert once(port, "PUT", "/s3/aged").status == 200
    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        assert set(pool.map(lambda name: once(port, "PUT", name, b"old").status, NAMES)) == {200}
        assert once(port, "PUT", "/s3/aged?lifecycle", RULES).status == 200
        # The job gives an object up after four tries.
        assert set(pool.map(lambda name: once(port, "PUT", f"{name}?tagging", TAGS).status, NAMES[::-1] * 3)) <= {200, 404}
    wait_for(lambda: status().get("end_time"))
    assert not status()["err"]
    assert [name for name in NAMES if once(port, "HEAD", name).status != 404] == []
