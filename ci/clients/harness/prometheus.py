"""A real Prometheus with the rules of docs/deploy/alerts.yml. Its alerts fire at once, without the delays of `for`."""

import contextlib
import json
import math
import re
import subprocess
import urllib.parse

from .losses import until
from .node import ROOT
from .ports import free_port
from .programs import program
from .wire import once

DEPLOY = ROOT / "docs/deploy"
RULES = (DEPLOY / "alerts.yml").read_text()


def find(name):
    installed = ROOT / "target/rig-programs/usr/bin" / name
    return installed if installed.exists() else program(name, f"{name} is not installed: ci/install.sh has it")


class Prometheus:
    """Scrapes `targets` over HTTPS, as the job `weir`. It reads the token from `token_path` for each scrape."""

    def __init__(self, undo, base, targets, ca, token):
        base.mkdir()
        self.port, self.token_path, rules, config = free_port(), base / "token", base / "alerts.yml", base / "prometheus.yml"
        self.token_path.write_text(token)
        rules.write_text(re.sub(r"(?m)^ +for: .*\n", "", RULES))
        job = {"job_name": "weir", "scheme": "https", "tls_config": {"ca_file": ca}, "static_configs": [{"targets": targets}],
               "authorization": {"credentials_file": str(self.token_path)}}
        config.write_text(json.dumps({"global": {"scrape_interval": "3s", "evaluation_interval": "1s"},
                                      "rule_files": [str(rules)], "scrape_configs": [job]}))
        command = ["setpriv", "--pdeathsig", "KILL", find("prometheus"), f"--config.file={config}", "--log.level=error",
                   f"--storage.tsdb.path={base / 'data'}", f"--web.listen-address=127.0.0.1:{self.port}"]
        undo.callback(undo.enter_context(subprocess.Popen(command)).kill)
        until("Prometheus is ready", lambda: once(self.port, "GET", "/-/ready").status == 200)
        until("Prometheus scrapes every host", lambda: self.values("sum(up)") == [len(targets)])

    def api(self, path, **query):
        answer = once(self.port, "GET", f"/api/v1/{path}?{urllib.parse.urlencode(query)}")
        assert answer.status == 200, (query, answer.body)
        return json.loads(answer.body)["data"]

    def values(self, query):
        """The finite values of a query, which may have the dashboard's variables."""
        for variable, value in ("$job", "weir"), ("$node", ".*"), ("$__rate_interval", "5m"):
            query = query.replace(variable, value)
        values = (float(series["value"][1]) for series in self.api("query", query=query)["result"])
        return list(filter(math.isfinite, values))

    def alerts(self):
        """The labels of the alerts that fire."""
        return [alert["labels"] for alert in self.api("alerts")["alerts"] if alert["state"] == "firing"]

    @contextlib.contextmanager
    def explaining(self):
        """Adds the alerts to a failure."""
        try:
            yield
        except AssertionError as error:
            error.add_note(f"alerts: {self.alerts()}")
            raise
