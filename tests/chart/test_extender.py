"""The chart's values for the extender."""

from berth_server.app.extender import url_of
from berth_server.auth import rights
from berth_server.objects.access import API_GROUP
from testkit.chart.server_settings import understood

ON = {"extender": {"enabled": True, "port": 9000}}


def test_kube_scheduler_reaches_the_extender_with_the_certificate_of_the_cluster(chart, tmp_path):
    rendered = chart.render(ON | {"networkPolicy": {"enabled": True}})
    settings, config = understood(rendered, tmp_path)
    assert url_of(settings, settings.extender_listen) == "https://10.0.0.7:9000"
    assert {"name": "extender", "containerPort": 9000} in rendered.container["ports"]
    service = rendered.named("Service", "berth")
    assert {"name": "extender", "port": 9000, "targetPort": "extender"} in service["spec"]["ports"]
    assert {"ports": [{"port": "extender"}]} in rendered.named("NetworkPolicy", "berth")["spec"]["ingress"]
    (mount,) = (each for each in rendered.container["volumeMounts"] if each["name"] == "extender-ca")
    assert (str(settings.extender_tls.client_ca), settings.tls.client_ca) == (f"{mount['mountPath']}/ca.crt", None)
    (binding,) = (each for each in rendered.all("ClusterRoleBinding") if each["metadata"]["name"] == "berth-extender")
    assert binding["subjects"][0]["name"] == config.certificates["system:kube-scheduler"].user
    needed = {(API_GROUP, each.resource, each.verb) for each in (rights.READ, rights.CANDIDATES, rights.BIND)}
    assert rendered.rights("ClusterRole", "berth-extender") == needed


def test_without_tls_it_serves_a_sidecar(chart, tmp_path):
    settings, _ = understood(chart.render(ON | {"tls": {"mode": "disabled"}}), tmp_path)
    assert url_of(settings, settings.extender_listen) == "http://127.0.0.1:9000"
