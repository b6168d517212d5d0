"""Runs a real Prometheus on loopback, with the rules and the scrape that the chart would give the operator."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.error import URLError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

import yaml

from testkit.chart.installed import NAMESPACE
from testkit.chart.rendering import Json
from testkit.cluster.processes import Process
from testkit.programs.needs import tool
from testkit.programs.ports import free_port


class Prometheus:
    def __init__(self) -> None:
        self.address = f"127.0.0.1:{free_port()}"

    def query(self, expression: str) -> list[tuple[Json, float]]:
        """Return the labels and the value of each sample."""
        url = f"http://{self.address}/api/v1/query?{urlencode({'query': expression})}"
        with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
            return [(each["metric"], float(each["value"][1])) for each in json.load(response)["data"]["result"]]

    def has_scraped(self) -> bool:
        try:
            return bool(self.query("up == 1"))
        except URLError:
            return False


@contextmanager
def scraping(folder: Path, target: str, token: str, rules: Json) -> Iterator[Prometheus]:
    """Scrape `target` each second. `rules` is the spec of a PrometheusRule."""
    job = {
        "job_name": "berth-metrics",
        "authorization": {"credentials": token},
        "static_configs": [{"targets": [target], "labels": {"namespace": NAMESPACE}}],
    }
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    config = {"global": intervals, "rule_files": ["rules.yaml"], "scrape_configs": [job]}
    (folder / "rules.yaml").write_text(yaml.safe_dump(rules))
    (folder / "prometheus.yaml").write_text(yaml.safe_dump(config))

    prometheus = Prometheus()
    files = f"--config.file={folder}/prometheus.yaml", f"--storage.tsdb.path={folder}/series"
    command = [tool("prometheus", "run make promtool"), *files, f"--web.listen-address={prometheus.address}"]
    process = Process(command, folder / "prometheus.log")
    process.start()
    try:
        process.wait_until(prometheus.has_scraped)
        yield prometheus
    finally:
        process.kill()
