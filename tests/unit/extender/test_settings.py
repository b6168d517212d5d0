"""The extender's flags, and the KubeSchedulerConfiguration that matches them."""

import pytest
import yaml

from berth_server.app.components import build_kinds
from berth_server.app.errors import StartError
from berth_server.app.extender_config import SchedulerSide, scheduler_configuration
from berth_server.config.faults import ConfigError
from berth_server.config.resolve import resolve

LOOPBACK = {"extender_listen": "127.0.0.1:8888"}
ANYWHERE = {"extender_listen": "0.0.0.0:8888"}
TLS = {"tls_cert_file": "tls.crt", "tls_key_file": "tls.key"}
MUTUAL = ANYWHERE | TLS | {"extender_client_ca_file": "ca.crt"}
FILES = {"scheduler_ca_file": "/ca", "scheduler_cert_file": "/cert", "scheduler_key_file": "/key"}
VERBS = {"filterVerb": "filter", "bindVerb": "bind"}
COMMON = {"nodeCacheCapable": True, "ignorable": False, "httpTimeout": "5s"}


@pytest.mark.parametrize(
    ("flags", "want"),
    [
        pytest.param(ANYWHERE, "only loopback addresses", id="no TLS"),
        pytest.param(ANYWHERE | TLS, "only loopback addresses", id="no client certificates"),
        pytest.param(LOOPBACK | TLS, "sends no token", id="tokens alone"),
        pytest.param(LOOPBACK | {"extender_client_ca_file": "ca"}, "needs --tls-cert-file", id="a CA without TLS"),
        pytest.param(LOOPBACK | {"role": "reader"}, "a reader", id="reader"),
        pytest.param(LOOPBACK | {"extender_profile": "other"}, "known profiles: default", id="unknown profile"),
        pytest.param(LOOPBACK | {"config": {"kinds": {"pod": {"mode": "off"}}}}, "needs Pods", id="Pods are off"),
    ],
)
def test_flags_that_cannot_work(flags, want, tmp_path):
    if "config" in flags:
        (tmp_path / "berth.yaml").write_text(yaml.safe_dump(flags["config"]))
        flags = flags | {"config": str(tmp_path / "berth.yaml")}
    with pytest.raises(ConfigError, match=want):
        resolve(flags, {})


@pytest.mark.parametrize(
    ("flags", "want"),
    [
        pytest.param({}, False, id="off by default"),
        pytest.param({"extender_listen": "off"}, False, id="off"),
        pytest.param(LOOPBACK, True, id="loopback"),
        pytest.param(MUTUAL, True, id="its own CA"),
        pytest.param(ANYWHERE | TLS | {"tls_client_ca_file": "ca.crt"}, True, id="the CA of gRPC"),
    ],
)
def test_the_extender_makes_the_server_read_pods(flags, want):
    assert ("Pod" in [kind.name for kind in build_kinds(*resolve(flags, {}))]) is want


@pytest.mark.parametrize(
    ("flags", "side", "want"),
    [
        pytest.param(LOOPBACK, {}, {"urlPrefix": "http://127.0.0.1:8888"}, id="loopback"),
        pytest.param(
            LOOPBACK, {"ignorable": True}, {"urlPrefix": "http://127.0.0.1:8888", "ignorable": True}, id="ignorable"
        ),
        pytest.param(
            MUTUAL,
            FILES | {"url": "https://berth.berth.svc:8888"},
            {
                "urlPrefix": "https://berth.berth.svc:8888",
                "enableHTTPS": True,
                "tlsConfig": {"serverName": "berth.berth.svc", "caFile": "/ca", "certFile": "/cert", "keyFile": "/key"},
            },
            id="certificates",
        ),
    ],
)
def test_the_configuration(flags, side, want):
    """`preempt` has an entry of its own, which is always ignorable."""
    extenders = scheduler_configuration(*resolve(flags, {}), SchedulerSide(**side))["extenders"]
    assert extenders == [COMMON | VERBS | want, COMMON | want | {"preemptVerb": "preempt", "ignorable": True}]


@pytest.mark.parametrize(
    ("flags", "side", "want"),
    [
        pytest.param({}, {}, "--extender-listen", id="no extender"),
        pytest.param(MUTUAL, FILES, "--url", id="a wildcard address"),
        pytest.param(LOOPBACK, {"url": "https://berth:1"}, "as http://HOST:PORT", id="the wrong scheme"),
        pytest.param(LOOPBACK, {"url": "http://berth:port"}, "--url", id="not a URL"),
        pytest.param(MUTUAL, {"url": "https://berth:1"}, "would accept any certificate", id="no CA"),
        pytest.param(MUTUAL, {"url": "https://berth:1", "scheduler_ca_file": "/ca"}, "--scheduler-key", id="no key"),
    ],
)
def test_no_configuration_is_printed_that_cannot_work(flags, side, want):
    with pytest.raises(StartError, match=want):
        scheduler_configuration(*resolve(flags, {}), SchedulerSide(**side))
