"""A rolling upgrade and the way back, while boto3 and the aistore SDK work with their default retries. It runs only by name:

    WEIR_OLD=target/upgrade/target/debug/weir pytest ci/clients/upgrade_clients.py -s

`cargo xtask upgrade` builds that older program.
"""

import itertools
import json
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import aistore
import boto3
import pytest
from harness import data, repeats
from harness.node import binary
from harness.readers import wait_for
from harness.wire import once


def replace_all(cluster, program, protected):
    """Follows the guide: the targets, then the gateways that do not lead, then the leader."""

    def smap():
        return json.loads(once(cluster.gateways[0].port, "GET", "/v1/daemon?what=smap").body)

    def replace(node):
        assert node.stop() == 0
        node.command = lambda: [program, "serve", "--config", str(node.config)]
        node.launch()
        cluster.wait()
        wait_for(lambda: not any(target.get("flags") for target in smap()["tmap"].values()), 60)
        wait_for(lambda: all(b"weir_raft_voters 3" in once(one.port, "GET", "/metrics").body for one in cluster.gateways), 60)
        if protected:
            wait_for(lambda: b"weir_replicas_settled 1" in once(cluster.gateways[0].port, "GET", "/metrics").body, 120)
        time.sleep(1)

    ids = {int(one["public_net"]["daemon_port"]): id_ for id_, one in smap()["pmap"].items()}
    leader = smap()["proxy_si"]["daemon_id"]
    *others, last = sorted(cluster.gateways, key=lambda gateway: ids[gateway.port] == leader)
    for node in cluster.targets + others:
        replace(node)
    subprocess.run([program, "cluster", "set-primary", ids[others[0].port], "--endpoint", last.url], check=True)
    replace(last)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("protected", [False, True], ids=["plain", "protected"])
def test_clients_see_no_error(assemble, monkeypatch, protected):
    new, old = binary(), os.path.abspath(os.environ["WEIR_OLD"])
    monkeypatch.setenv("WEIR_BIN", old)
    cluster = assemble(f"upgraded-{protected}", gateways=3, targets=3)
    props = {"ec": {"enabled": True, "objsize_limit": -1, "parity_slices": 1}} if protected else None
    order = json.dumps({"action": "create-bck", "value": props}).encode()
    assert once(cluster.gateways[0].port, "POST", "/v1/buckets/data?provider=ais", order).status == 200
    bucket = aistore.Client(cluster.url).bucket("data")
    s3 = boto3.client("s3", endpoint_url=cluster.gateways[1].url, region_name="us-east-1", aws_access_key_id="any",
                      aws_secret_access_key="anything")
    clients = {
        "boto3": (lambda name, body: s3.put_object(Bucket="data", Key=name, Body=body),
                  lambda name: s3.get_object(Bucket="data", Key=name)["Body"].read()),
        "sdk": (lambda name, body: bucket.object(name).get_writer().put_content(body),
                lambda name: bucket.object(name).get_reader().read_all()),
    }
    stop, stored, errors = threading.Event(), [], []

    def work(client):
        put, get = clients[client]
        for name in itertools.takewhile(lambda _: not stop.wait(0.01), (f"{client}/{i}" for i in itertools.count())):
            try:
                put(name, data.content(name, 10_000))
                stored.append(name)
                earlier = stored[len(stored) // 2]
                assert get(earlier) == data.content(earlier, 10_000)
            except Exception as error:
                errors.append(f"{name}: {error!r}"[:400])

    with ThreadPoolExecutor() as pool:
        pool.map(work, clients)
        repeats.expect(repeats.During.KILL)
        try:
            replace_all(cluster, new, protected)
            replace_all(cluster, old, protected)
        finally:
            stop.set()
    lost = [name for name in stored if once(cluster.targets[0].port, "GET", f"/data/{name}").body != data.content(name, 10_000)]
    print(f"\n{len(stored)} objects stored and as many read; lost: {len(lost)}; errors: {len(errors)}")
    assert stored and (lost, errors) == ([], [])
