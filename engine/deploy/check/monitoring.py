"""The names of the metrics, the alert rules, and the dashboard's queries against a real Prometheus that scrapes three nodes."""

import json
import re
import subprocess
import time
import urllib.parse

import yaml
from harness import DEPLOY, Site, certificate, fetch, run, wait

FOLDER = DEPLOY / "monitoring"


def query(expression: str) -> list[dict]:
    answer = fetch(f"http://127.0.0.1:9090/api/v1/query?query={urllib.parse.quote(expression)}")
    return [sample for sample in json.loads(answer)["data"]["result"] if sample["value"][1] != "NaN"] if answer else []


def check(site: Site) -> None:
    def start(*words: object) -> None:
        process = site.stack.enter_context(subprocess.Popen(list(map(str, words)), cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        site.stack.callback(process.kill)

    run("promtool", "test", "rules", FOLDER / "alerts-test.yaml")
    rules = yaml.safe_load((FOLDER / "alerts.yaml").read_text())["groups"][0]["rules"]
    assert all(rule["annotations"]["remedy"] and rule["alert"] in (FOLDER / "alerts-test.yaml").read_text() for rule in rules)

    folder, members = site.volume("monitoring"), ",".join(f"{node}=127.0.0.1:7{node}01" for node in (1, 2, 3))
    certificate(folder, "localhost")
    for node in (1, 2, 3):
        own = ["--node", node, "--data", node, "--client", f"127.0.0.1:6{node}01", "--http", f"127.0.0.1:9{node}01", "--state-memory-mib", 1]
        start(site.program, "serve", *own, "--shards", 1, "--cluster", members, "--tls-cert", "tls.crt", "--tls-key", "tls.key")
    run(site.program, "status", "--wait", "1m")
    # The block cache has hits only for saved keys that exceed the state's memory. The backup saves these.
    run(site.program, "bench", "--reads", 0, "--duration", "3s", "--value", 1000)
    run(site.program, "backup", "--out", folder / "backup")
    start(site.program, "bench", "--rate", 500, "--duration", "10m")
    standard, both = fetch("http://127.0.0.1:9101/metrics/standard"), fetch("http://127.0.0.1:9101/metrics")
    run("promtool", "check", "metrics", input=standard)
    complaints = subprocess.run(["promtool", "check", "metrics"], input=both, capture_output=True, text=True).stderr.splitlines()
    assert all(re.match(r"\w+_[um]s_", line) for line in complaints), complaints

    scrape = {"job_name": "ringraft", "static_configs": [{"targets": [f"127.0.0.1:9{node}01" for node in (1, 2, 3)]}]}
    settings = {"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": [str(FOLDER / "alerts.yaml")], "scrape_configs": [scrape]}
    (folder / "prometheus.yml").write_text(yaml.safe_dump(settings))
    start("prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=samples", "--web.listen-address=127.0.0.1:9090")
    for panel in json.loads((FOLDER / "dashboard.json").read_text())["panels"]:
        for target in panel["targets"]:
            wait(f"data for {panel['title']!r}", lambda: query(target["expr"].replace("$job", "ringraft").replace("$__rate_interval", "1m")))
    for name in {name for rule in rules for name in re.findall(r"ringraft_\w+", rule["expr"])}:
        assert query(name), name
    [end] = query("min(ringraft_certificate_end_timestamp_seconds)")
    assert 29 < (float(end["value"][1]) - time.time()) / 86400 <= 30
    # This alert is pending until the first scrape.
    wait("the end of RingraftNoNodes", lambda: not query('ALERTS{alertname="RingraftNoNodes"}'))
    assert not query('ALERTS{severity="critical"}')
