"""The dashboard and the alert rules against a real Prometheus, after a minute of load. It runs only by name:

    pytest ci/clients/dashboard_data.py -s

It needs `prometheus` and `promtool`.
"""

import json
import math
import subprocess
import urllib.parse

from harness.authority import Authority
from harness.node import ROOT, binary
from harness.ports import free_port
from harness.programs import program
from harness.readers import wait_for
from harness.wire import once

DEPLOY = ROOT / "docs/deploy"


def test_panels_have_data_and_alerts_notice_faults(assemble, start, origin, tmp_path):
    authority = Authority(tmp_path)
    authority.sign("node", days=2)
    origin.make("watched", "object", 1000)
    cluster = assemble("watched", targets=2, origins=[origin.url])
    secured, port = start("ending", authority=authority), free_port()
    jobs = [{"job_name": "weir", "static_configs": [{"targets": [f"127.0.0.1:{node.port}" for node in cluster.nodes]}]},
            {"job_name": "secured", "scheme": "https", "tls_config": {"ca_file": str(authority / "ca.pem")},
             "static_configs": [{"targets": [f"127.0.0.1:{secured.port}"]}]}]
    config = tmp_path / "prometheus.yml"
    config.write_text(json.dumps({"global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
                                  "rule_files": [str(DEPLOY / "alerts.yml")], "scrape_configs": jobs}))
    subprocess.run([program("promtool"), "check", "config", config], check=True)

    def weir(*words):
        subprocess.run([binary(), *words, "--endpoint", cluster.url], check=True, capture_output=True)

    def api(path, **query):
        return json.loads(once(port, "GET", f"/api/v1/{path}?{urllib.parse.urlencode(query)}").body)["data"]

    def alerts():
        return {alert["labels"]["alertname"] for alert in api("alerts")["alerts"]}

    def has_data(query):
        found = api("query", query=query.replace("$node", ".*").replace("$__rate_interval", "1m"))["result"]
        return any(math.isfinite(float(series["value"][1])) for series in found)

    command = [program("prometheus"), f"--config.file={config}", f"--storage.tsdb.path={tmp_path / 'data'}",
               f"--web.listen-address=127.0.0.1:{port}", "--log.level=warn"]
    prometheus = subprocess.Popen(command)
    try:
        weir("create", "ais://load")
        weir("get", "s3://watched/object", "-")
        weir("load", "mixed", "--bucket", "load", "--size", "64KiB", "--names", "100", "--prefill", "--rate", "50",
             "--duration", "60s")
        weir("get", "s3://watched/object", "-")
        wait_for(lambda: has_data("rate(weir_cache_hit_bytes_total[1m]) > 0"), 30)
        panels = [panel for panel in json.loads((DEPLOY / "grafana.json").read_text())["panels"] if panel["type"] != "row"]
        assert [panel["title"] for panel in panels if not all(has_data(one["expr"]) for one in panel["targets"])] == []
        rules = api("rules")["groups"][0]["rules"]
        assert {rule["health"] for rule in rules} == {"ok"}
        # Other work on the host may keep its disk busy.
        assert alerts() - {"WeirDiskBusy"} == {"WeirCertificateEnds"}
        target = json.loads(once(cluster.targets[0].port, "GET", "/v1/daemon?what=snode").body)["daemon_id"]
        weir("mountpath", "disable", "--no-resilver", cluster.targets[0].mountpaths[0], "--node", target)
        cluster.targets[1].kill9()
        (authority / "node.key").write_text("no key")
        wait_for(lambda: alerts() >= {"WeirDown", "WeirDiskOut", "WeirCertificateRefused"}, 90)
        print(f"\n{len(panels)} panels have data; {len(rules)} rules are evaluated; raised: {sorted(alerts())}")
    finally:
        prometheus.terminate()
        prometheus.wait()
