"""promtool shows when the rules of docs/deploy/alerts.yml fire. ci/clients/test_problems.py raises each problem in a cluster."""

import re

import pytest
import yaml
from common import DEBIAN, RIG, ROOT, run

RULES = ROOT / "docs/deploy/alerts.yml"
KINDS = {found[1]: rule["alert"] for rule in yaml.safe_load(RULES.read_text())["groups"][0]["rules"]
         if (found := re.fullmatch(r'weir:problems{kind="(\w+)"}', rule["expr"]))}
NODE = {"up": 1, "weir_uptime_seconds": 1, "weir_raft_leads": 0, "weir_has_lease": 1, "weir_problems_age_seconds": 0}


def problem(kind):
    return {f'weir_problems{{kind="{kind}",severity="critical"}}': 1}


LEADER, CUT_OFF, GONE = NODE | {"weir_raft_leads": 1}, NODE | {"weir_has_lease": 0} | problem("no_quorum"), {"up": 0}
# The series of two gateways, and the alerts that they must raise.
CASES = {kind: ([LEADER | problem(kind), NODE | problem(kind)], [alert]) for kind, alert in KINDS.items()} | {
    "healthy": ([LEADER, NODE], []),
    "a dead host alerts once": ([LEADER | problem("host_offline"), GONE], ["WeirDown"]),
    "a host that is cut off does not blame the others": ([LEADER | problem("host_offline"), CUT_OFF], ["WeirDown"]),
    "no gateway has a lease": ([CUT_OFF, GONE], ["WeirNoLeader"]),
    "a revoked token": ([GONE, GONE], ["WeirScrapeFails"]),
    "a firewall before one host": ([LEADER, GONE], ["WeirScrapeFails"]),
    "only targets are scraped": ([{"up": 1, "weir_uptime_seconds": 1}], ["WeirUnwatched"]),
}


def state():
    return (RIG / "alerts.yml").read_text()


@pytest.mark.parametrize("case", CASES)
def test_only_the_alert_of_a_fault_fires(case):
    nodes, alerts = CASES[case]
    series = [{"series": re.sub(r"\{|$", f'{{job="weir",instance="{at}",', name, count=1).removesuffix("}") + "}",
               "values": f"{value}+0x3000"}
              for at, node in enumerate(nodes) for name, value in node.items()]
    firing = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "2h",
              "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts]}
    (RIG / "alerts.yml").write_text(yaml.safe_dump({
        "rule_files": [str(RULES)], "evaluation_interval": "4m",
        "tests": [{"interval": "4m", "input_series": series, "promql_expr_test": [firing]}]}))
    run(DEBIAN / "usr/bin/promtool", "test", "rules", RIG / "alerts.yml")
