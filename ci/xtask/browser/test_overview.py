"""The overview of a cluster: in health, with a problem, and by the link of `weir top`."""

import json
import re

from playwright.sync_api import expect

STATE = ("GET", "/metrics/live", None, [("Accept", "application/json")])


def test_charts_have_scales_and_hosts_have_their_nodes(log_in, team, origin):
    origin.make("busy", "a", 1 << 20)
    console = log_in("root")
    chart = console.main.locator(".chart").filter(has_text="Hit rate")
    # A step of the history has ten seconds, and needs a read in it.
    for _ in range(240):
        team.must("GET", "/s3/busy/a")
        if chart.locator(".line").count():
            break
        console.page.wait_for_timeout(500)
    expect(chart.locator(".scale span")).to_have_text(["100 %", "50 %", "0"])
    expect(console.main.locator(".chart").filter(has_text="Throughput").locator(".scale")).to_contain_text("iB/s")
    expect(console.row("s3://busy").filter(has=console.page.get_by_role("link"))).to_contain_text("1 MiB")
    nodes = json.loads(team.must(*STATE).body)["nodes"]
    hosts = {node["host"] for node in nodes}
    expect(console.main.locator(".hosts h2")).to_have_text(sorted(hosts))
    expect(console.main.locator(".hosts .node")).to_have_count(len({node["address"] for node in nodes}))
    expect(console.main.locator(".hosts .disk")).to_have_count(4)
    console.check("overview")
    chart.get_by_role("img").press("ArrowLeft")
    expect(chart.locator(".legend")).to_contain_text("10 s ago")
    expect(console.main.locator(".chart h2")).to_contain_text(["Errors", "99th percentile latency"])
    console.main.get_by_label("Period").select_option("Last 5 minutes")
    expect(chart.locator(".times")).to_contain_text("5 min ago")


def test_a_signed_link_shows_a_problem_whose_remedy_works(visit, team):
    key, secret = team.keys["root"]
    console = visit(team.weir("top", "--url", AWS_ACCESS_KEY_ID=key, AWS_SECRET_ACCESS_KEY=secret).strip())
    expect(console.page.get_by_role("navigation", name="Views").get_by_role("link")).to_have_text(["Overview"])
    disk = json.loads(team.must(*STATE).body)["disks"][0]
    team.weir("mountpath", "disable", "--no-resilver", disk["path"], "--node", disk["node"])
    problem = console.main.get_by_role("list", name="Problems").get_by_role("listitem").filter(has_text=disk["path"])
    expect(problem).to_be_visible()
    expect(console.main.get_by_role("status")).to_have_text(re.compile("warning"))
    console.check("problem", "narrow")
    team.weir(*problem.locator("code").inner_text().split()[1:])
    expect(problem).to_have_count(0)


def test_a_host_is_online_while_one_of_its_nodes_is(log_in, team):
    live = json.loads(team.must(*STATE).body)
    live["nodes"] = [live["nodes"][0] | {"host": host, "address": f"{host}:{port}", "state": state}
                     for port, (host, state) in enumerate([("a", "ok"), ("a", "away"), ("b", "silent"), ("c", "ok")])]
    live["problems"] = [{"severity": "critical", "problem": "b is offline since 2027-01-05T12:00:00Z: soon", "action": "wait"}]
    console = log_in("root", "buckets")
    console.page.route("**/metrics/live", lambda route: route.fulfill(json=live))
    console.follow("Overview")
    expect(console.main.locator(".tiles")).to_contain_text("Hosts online2 of 31 not responding1 degraded")
    expect(console.main.get_by_role("list", name="Problems")).to_contain_text(re.compile(r"since [56] Jan 2027, \d\d:\d\d: soon"))
