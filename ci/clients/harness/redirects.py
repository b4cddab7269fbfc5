"""Three hosts with HTTPS and keys, which redirect their clients."""

import contextlib
import re

import pytest

from .authority import Authority
from .cluster import Cluster
from .team import TOKEN_KEY, Team


@contextlib.contextmanager
def redirecting(scratch, hub=None, **options):
    """A team with the bucket `data`, which `ann` may read."""
    authority, redirect = Authority(scratch("authority")), {"networks": ["127.0.0.1/32"], "access_keys": ["KEYOFOPTED"]}
    cluster = Cluster(scratch("redirects"), hosts=3, mountpaths=1, tokens=True, token_key=TOKEN_KEY, authority=authority,
                      redirect=redirect, audit={"log": "all"}, **options)
    if hub:
        hub.name_in(*cluster.nodes)
    with pytest.MonkeyPatch.context() as patch:
        for variable, value in authority.environment().items():
            patch.setenv(variable, value)
        try:
            cluster.start()
            team = Team(cluster.nodes)
            team.create("data")
            team.add("ann", "--read", "ais://data")
            team.weir("cluster", "wait")
            yield team
        finally:
            for node in cluster.nodes:
                node.kill9()


def counts(team, metric):
    """The sum of a metric at each node."""
    pages = [team.must("GET", "/metrics", node=node).body.decode() for node in range(len(team.nodes))]
    return [sum(map(float, re.findall(rf"^{metric}\b.* (\S+)$", page, re.MULTILINE))) for page in pages]
