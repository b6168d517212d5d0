"""A real Prometheus scrapes a server of the set-up for kruntimes, with the token that the cluster has made."""

import asyncio
import base64
import json

import pytest
import yaml

from berth_server.config.file import TEAM_LABEL
from testkit.chart.alerts import scrape
from testkit.chart.installed import NAMESPACE, PATIENT_LEASE, server_kubeconfig, write_server_files
from testkit.chart.prometheus import scraping
from testkit.chart.rendering import CHART
from testkit.chart.setups import FILES
from testkit.cluster import kruntimes
from testkit.cluster.api import admin, path_of
from testkit.cluster.controllers import controlling
from testkit.e2e.process import ANY_PORT, process
from testkit.programs.ports import free_port

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
VALUES = yaml.safe_load(FILES["kruntimes"].read_text()) | {"leaderElection": {"leaseNamespace": NAMESPACE}}
OPERATOR = {"renderMode": "alwaysRender", "serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}}
FIRING = 'ALERTS{alertname="BerthTeamWaitsLong",alertstate="firing"}'


def hastened(rules):
    """Promtool checks the real times."""
    (rule,) = (each for each in rules["groups"][0]["rules"] if each["alert"] == "BerthTeamWaitsLong")
    rule.update({"expr": rule["expr"].replace("> 300", "> 5"), "for": "3s"})
    return rules


def query_of_panel(title):
    panels = json.loads((CHART / "files/dashboard.json").read_text())["panels"]
    (query,) = (panel["targets"][0]["expr"] for panel in panels if panel["title"].startswith(title))
    return query.replace("$namespace", NAMESPACE).replace("$__rate_interval", "1m")


async def eventually(read):
    async with asyncio.timeout(180):
        while not (value := await asyncio.to_thread(read)):
            await asyncio.sleep(0.5)
    return value


async def test_a_team_s_only_wait_reaches_the_panels_and_the_alert(chart, new_cluster, tmp_path):
    cluster = new_cluster()
    rendered = chart.install(cluster.kubeconfig(), NAMESPACE, VALUES)
    monitoring = chart.render(VALUES | {"metrics": OPERATOR}, NAMESPACE)
    (endpoint,) = monitoring.named("ServiceMonitor", "berth")["spec"]["endpoints"]
    secret = endpoint["authorization"]["credentials"]

    def read_token():
        data = cluster.call("GET", f"/api/v1/namespaces/{NAMESPACE}/secrets/{secret['name']}").get("data", {})
        return base64.b64decode(data.get(secret["key"], "")).decode()

    signing = (f"--service-account-private-key-file={cluster.folder}/sa.key",)
    with controlling(cluster, "serviceaccount-token", flags=signing):
        token = await eventually(read_token)
    chart.install(cluster.kubeconfig(), NAMESPACE, VALUES)
    assert read_token() == token

    write_server_files(rendered, tmp_path)
    (tmp_path / "token").write_text(token)
    metrics = f"127.0.0.1:{free_port()}"
    flags = "--config", str(tmp_path / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, tmp_path)
    ports = "--listen", ANY_PORT, "--health-listen", ANY_PORT, "--metrics-listen", metrics
    names = [
        each.replace("/etc/berth/metrics", str(tmp_path)) for each in rendered.container["args"] if "token" in each
    ]
    with process(*flags, *names, *ports, *PATIENT_LEASE) as server:
        server.until("leading")
        with scraping(tmp_path, metrics, token, hastened(monitoring["PrometheusRule"]["spec"])) as prometheus:
            async with admin(cluster) as api:
                await play_a_build_behind_a_matrix(api, prometheus)
        anonymous = scrape(metrics)
    assert anonymous["berth_leader"] == 1
    assert [name for name in anonymous if "pay" in name or "runtime_namespace" in name] == []


async def play_a_build_behind_a_matrix(api, prometheus):
    def by_team(query):
        return {labels["team"]: value for labels, value in prometheus.query(query)}

    async def create(name, team):
        await api.create(kruntimes.run_manifest(namespace, name, labels={TEAM_LABEL: team}))

    namespace = await api.new_namespace()
    pod = await kruntimes.add_pod(api, namespace, "p1", {"runs": 1})
    async with kruntimes.beating(api, [pod]):
        await create("shard-0", "ml")
        await eventually(lambda: by_team(query_of_panel("Used slots, by team")) == {"ml": 1})
        await kruntimes.claim(api, await api.get("Run", namespace, "shard-0"))
        await create("shard-1", "ml")
        await create("build", "pay")
        assert list(await eventually(lambda: by_team(FIRING))) == ["pay"]
        waits = by_team(query_of_panel("Oldest wait, by team"))
        assert min(waits["ml"], waits["pay"]) > 5

        await api.send("DELETE", path_of("Run", namespace, "shard-1"))
        await kruntimes.succeed(api, await api.get("Run", namespace, "shard-0"))
        await eventually(lambda: not by_team(FIRING))
        await eventually(lambda: by_team(query_of_panel("Wait, by team")).get("pay", 0) > 5)
