"""The reader sidecar example has valid flags, and exactly the permissions that a reader needs."""

from pathlib import Path
from typing import Any, Final

import yaml

from berth_server.config.addresses import TcpAddress, UnixAddress
from berth_server.config.resolve import resolve
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from testkit.paths import ROOT

EVERY: Final[list[dict[str, Any]]] = list(yaml.safe_load_all((ROOT / "examples" / "reader-sidecar.yaml").read_text()))


def of_kind(kind: str) -> list[dict[str, Any]]:
    return [each for each in EVERY if each["kind"] == kind]


def rights(kind: str) -> dict[tuple[str, str], list[str]]:
    """Return (group, resource) -> verbs of what a role grants."""
    rules = [rule for role in of_kind(kind) for rule in role["rules"]]
    return {
        (group, resource): rule["verbs"]
        for rule in rules
        for group in rule["apiGroups"]
        for resource in rule["resources"]
    }


def test_its_flags_are_understood() -> None:
    """The flags configure a reader on a unix socket, with health checks on the port of the readiness probe."""
    (deployment,) = of_kind("Deployment")
    reader = next(each for each in deployment["spec"]["template"]["spec"]["containers"] if each["name"] == "reader")
    flags = dict(each.removeprefix("--").split("=", 1) for each in reader["args"])
    listen = (flags.pop("listen"),)
    settings, _ = resolve({name.replace("-", "_"): value for name, value in flags.items()} | {"listen": listen}, {})
    assert (settings.role, settings.driver, settings.lease_namespace) == ("reader", "off", "berth")
    assert settings.listen == (UnixAddress(Path("/run/berth/berth.sock")),)
    assert settings.health_listen == TcpAddress("0.0.0.0", reader["readinessProbe"]["grpc"]["port"])  # noqa: S104


def test_its_rights_are_those_of_a_reader() -> None:
    """The reader can read the objects that Run placement needs, and the Lease. It can write nothing."""
    followed = Kinds((run_kind(),)).followed.values()
    want = {(each.api.group, each.api.plural): ["get", "list", "watch"] for each in followed}
    assert rights("ClusterRole") == want
    on_the_api_server = {key: verbs for key, verbs in rights("Role").items() if key[0] != "placement.berth.dev"}
    assert on_the_api_server == {("coordination.k8s.io", "leases"): ["get"]}
