"""promtool of Prometheus shows that each alert of docs/deploy/alerts.yml fires for its fault, and that none fires without one."""

import re

import pytest
import yaml
from common import DEBIAN, RIG, ROOT, run

RULES = ROOT / "docs/deploy/alerts.yml"
ALERTS = [rule["alert"] for rule in yaml.safe_load(RULES.read_text())["groups"][0]["rules"]]
# A series with its values on a healthy node, for 7 hours. `a+b` begins with a, and grows by b each minute.
HEALTHY = {
    "up": "1+0", "weir_uptime_seconds": "100000+60", "weir_raft_leads": "1+0", "weir_raft_voters": "3+0",
    'ais_proxy_uptime{node_id="a"}': "1+0", 'ais_proxy_uptime{node_id="b"}': "1+0",
    "weir_disk_in_service": "1+0", "weir_disks_emptied_total": "0+0", "weir_disk_fill": "0+0", "weir_disk_corrupt_blocks_total": "0+0",
    "weir_underprotected_objects": "0+0", "weir_certificate_end_timestamp_seconds": "10000000+0", "weir_certificate_refused": "0+0",
    "weir_device_busy_seconds_total": "0+30", 'weir_requests_total{op="get"}': "0+6000", 'weir_request_errors_total{op="get"}': "0+6",
    'weir_request_duration_seconds_bucket{op="get",le="1"}': "0+6000", 'weir_request_duration_seconds_bucket{op="get",le="10"}': "0+6000",
    'weir_request_duration_seconds_bucket{op="get",le="+Inf"}': "0+6000",
    "weir_overloaded_total": "0+0", "weir_disks_settled": "1+0", "weir_panics_total": "0+0",
    "weir_has_lease": "1+0", "weir_disk_stalled": "0+0",
    "weir_pending_blocked": "0+0", "weir_pending_oldest_seconds": "600+0", "weir_mount_unsaved_files": "0+0",
}
FAULTS = {
    "WeirDown": {"up": "0+0"},
    "WeirNoLeader": {"weir_raft_leads": "0+0", "weir_has_lease": "0+0"},
    "WeirNodeFaulty": {'weir_node_fault{host="b",fault="lagging"}': "1+0"},
    "WeirNoLease": {"weir_has_lease": "0+0"},
    "WeirLinkBroken": {'weir_peer_unreachable{host="b",port="data"}': "1+0"},
    "WeirQuorumAtRisk": {'weir_quorum_at_risk{domain="rack1"}': "1+0"},
    "WeirDiskStalled": {"weir_disk_stalled": "1+0", "weir_disk_in_service": "0+0"},
    "WeirDiskOut": {"weir_disk_in_service": "0+0"},
    "WeirDiskEmptied": {"weir_disks_emptied_total": "1+0", "weir_uptime_seconds": "60+0"},
    "WeirDiskRefusesWrites": {"weir_disk_fill": "2+0"},
    "WeirDiskNearlyFull": {"weir_disk_fill": "1+0"},
    "WeirDamage": {"weir_disk_corrupt_blocks_total": "0+1"},
    "WeirUnderprotected": {"weir_underprotected_objects": "5+0"},
    "WeirCertificateEnds": {"weir_certificate_end_timestamp_seconds": "1000000+0"},
    "WeirCertificateRefused": {"weir_certificate_refused": "1+0"},
    "WeirDiskBusy": {"weir_device_busy_seconds_total": "0+60"},
    "WeirErrors": {'weir_request_errors_total{op="get"}': "0+600"},
    "WeirSlowReads": {'weir_request_duration_seconds_bucket{op="get",le="1"}': "0+5000"},
    "WeirFewVoters": {"weir_raft_voters": "1+0"},
    "WeirOverloaded": {"weir_overloaded_total": "0+600"},
    "WeirNotSettled": {"weir_disks_settled": "0+0"},
    "WeirMountUnsaved": {"weir_mount_unsaved_files": "1+0"},
    "WeirWriteBackBlocked": {"weir_pending_blocked": "1+0"},
    "WeirWriteBackBehind": {"weir_pending_oldest_seconds": "0+60"},
    "WeirPanic": {"weir_panics_total": "0+1"},
}


def state():
    return (RIG / "alerts.yml").read_text()


@pytest.mark.parametrize("alert", [*ALERTS, None])
def test_only_the_alert_of_a_fault_fires(alert):
    series = [{"series": re.sub(r"\{|$", '{job="weir",instance="a",', name, count=1).removesuffix("}") + "}", "values": f"{values}x420"}
              for name, values in (HEALTHY | (FAULTS[alert] if alert else {})).items()]
    firing = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "7h",
              "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []}
    (RIG / "alerts.yml").write_text(yaml.safe_dump({
        "rule_files": [str(RULES)], "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": [firing]}]}))
    run(DEBIAN / "usr/bin/promtool", "test", "rules", RIG / "alerts.yml")
