"""The driver as a Deployment of its own, and the paths between the release's Pods."""

import pytest
import yaml

from berth_server.auth import rights
from berth_server.objects.access import API_GROUP
from testkit.chart.rendering import RefusedError

REMOTE = {"driver": "remote"}


def selects(labels, deployment):
    return labels.items() <= deployment["spec"]["template"]["metadata"]["labels"].items()


def test_the_driver_has_its_rights_and_gets_no_calls(chart):
    rendered = chart.render(REMOTE)
    assert yaml.safe_load(rendered.config)["driver"] == "off"
    needed = {(API_GROUP, each.resource, each.verb) for each in (rights.QUEUE, rights.RESERVE, rights.BIND)}
    assert rendered.rights("ClusterRole", "berth-driver") == needed
    driver = rendered.named("Deployment", "berth-driver")
    assert not any(selects(service["spec"]["selector"], driver) for service in rendered.all("Service"))


def test_drivers_and_standbys_pass_the_network_policy(chart):
    callers = [{"podSelector": {"matchLabels": {"team": "a"}}}]
    rendered = chart.render(REMOTE | {"networkPolicy": {"enabled": True, "callers": callers, "egress": []}})
    policy = rendered.named("NetworkPolicy", "berth")["spec"]
    for deployment in rendered.all("Deployment"):
        assert any(selects(peer["podSelector"]["matchLabels"], deployment) for peer in policy["ingress"][0]["from"])
    assert policy["egress"] == [{"ports": [{"port": 50051}], "to": [{"podSelector": policy["podSelector"]}]}]


@pytest.mark.parametrize(
    "values",
    [
        pytest.param({"tls": {"mode": "disabled"}}, id="no-service"),
        pytest.param({"tls": {"mode": "secret", "secretName": "s", "clientCertificates": True}}, id="no-certificate"),
        pytest.param({"role": "reader"}, id="no-queue"),
        pytest.param({"nodeNames": ["a"]}, id="no-scheduler-for-its-pods"),
    ],
)
def test_a_driver_that_could_not_work_is_refused(chart, values):
    with pytest.raises(RefusedError, match="driver: remote"):
        chart.render(REMOTE | values)


def test_the_four_calls_add_only_the_rights_to_read(chart):
    usual = chart.render(REMOTE).rights("ClusterRole", "berth-driver")
    added = {(API_GROUP, each.resource, each.verb) for each in (rights.READ, rights.CANDIDATES)}
    assert chart.render(REMOTE | {"driverFourCalls": True}).rights("ClusterRole", "berth-driver") == usual | added


def test_the_four_calls_need_the_separate_driver(chart):
    with pytest.raises(RefusedError, match="set driver to remote"):
        chart.render({"driverFourCalls": True})
