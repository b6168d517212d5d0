"""Lets promtool evaluate the chart's alerts and the manual's queries, on made-up series or on real scrapes."""

import subprocess
from pathlib import Path
from typing import Final
from urllib.request import ProxyHandler, build_opener

import yaml

from testkit.chart.rendering import Chart, Json
from testkit.programs.needs import tool

RELEASE: Final = 'job="berth-metrics",namespace="placing"'


def scrape(address: str) -> dict[str, float]:
    """Return the value of each series."""
    with build_opener(ProxyHandler({})).open(f"http://{address}/metrics", timeout=60) as response:
        samples = (line.rpartition(" ") for line in response.read().decode().splitlines() if not line.startswith("#"))
    return {name: float(value) for name, _, value in samples}


def continued(first: dict[str, float], second: dict[str, float]) -> dict[str, str]:
    """Continue two scrapes for an hour. Gauges stay, and counters grow each minute as they did between the two."""
    series = {}
    for name, value in second.items():
        is_counter = name.partition("{")[0].endswith(("_total", "_bucket", "_count", "_sum"))
        growth = value - first.get(name, 0.0) if is_counter else 0.0
        series[name] = f"{value:f}+{growth:f}x60"
    return series


def judged(
    chart: Chart, folder: Path, series: Json, firing: set[str], values: Json | None = None, among: str = ""
) -> None:
    """Evaluate an hour of these series with promtool, and assert that exactly the alerts in `firing` fire.

    `among` is a label matcher that selects the alerts to look at.
    """
    metrics = {"metrics": {"prometheusRule": {"enabled": True}}}
    rule = chart.render({**metrics, **(values or {})})["PrometheusRule"]
    (folder / "rules.yaml").write_text(yaml.safe_dump(rule["spec"]))
    severities = {each["alert"]: each["labels"]["severity"] for each in rule["spec"]["groups"][0]["rules"]}
    want = [
        {"labels": f'ALERTS{{alertname="{name}",alertstate="firing",severity="{severities[name]}"}}', "value": 1}
        for name in sorted(firing)
    ]
    _promtool(folder, "check", "rules", "rules.yaml")
    assert_result(folder, series, f'ALERTS{{alertstate="firing",{among}}}', want, "rules.yaml")


def assert_result(folder: Path, series: Json, query: str, want: list[Json], *rule_files: str) -> None:
    """Assert that the query has these samples after an hour of the series."""
    test = {
        "interval": "1m",
        "input_series": [{"series": _of_release(name), "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": query, "eval_time": "59m", "exp_samples": want}],
    }
    file = folder / "tests.yaml"
    file.write_text(yaml.safe_dump({"rule_files": rule_files, "evaluation_interval": "1m", "tests": [test]}))
    _promtool(folder, "test", "rules", "tests.yaml")


def _promtool(folder: Path, *arguments: str) -> None:
    command = [tool("promtool", "run make promtool"), *arguments]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert not done.returncode, done.stdout + done.stderr


def _of_release(series: str) -> str:
    name, _, labels = series.rstrip("}").partition("{")
    release = RELEASE.replace("metrics", "guard") if name.startswith("berth_guard_") else RELEASE
    return f"{name}{{{', '.join(filter(None, (labels, release)))}}}"
