"""The table of kube-scheduler's rules has every plugin and field of the real programs, and nothing else."""

import subprocess
from pathlib import Path

import pytest
import yaml

from testkit.cluster.api import admin
from testkit.cluster.binaries import Binaries
from testkit.cluster.processes import Cluster
from testkit.generators.scheduler_rules import SCHEMAS, TABLE, rules
from testkit.needs import skip

pytestmark = pytest.mark.cluster
FIX = f"classify each new name in {TABLE.name}, remove the others, and run make rules-docs"


@pytest.mark.parametrize("all_gates", [pytest.param(False, id="default gates"), pytest.param(True, id="all gates")])
def test_every_default_plugin_is_classified(
    binaries: Binaries, shared_cluster: Cluster, tmp_path: Path, *, all_gates: bool
) -> None:
    """The table has the plugins of kube-scheduler's default profile, with the weights of those that Berth scores."""
    if binaries.scheduler is None:
        skip("there is no kube-scheduler beside the API server: unset KUBEBUILDER_ASSETS and run make apiserver")
    written = tmp_path / "config.yaml"
    flags = [f"--kubeconfig={shared_cluster.kubeconfig()}", "--secure-port=0", f"--write-config-to={written}"]
    gates = ["--feature-gates=AllAlpha=true,AllBeta=true"] if all_gates else []
    subprocess.run([binaries.scheduler, *flags, *gates], check=True, capture_output=True, timeout=120)
    (profile,) = yaml.safe_load(written.read_text())["profiles"]
    found = {each["name"]: each["weight"] for point in profile["plugins"].values() for each in point.get("enabled", ())}
    table = {name: rule for name, rule in rules("plugins").items() if all_gates or not rule.gate}

    assert set(found) == set(table), FIX
    # The gated plugins score topology domains, not Nodes.
    weights = {name: rule.weight for name, rule in table.items() if rule.evaluated and not rule.gate}
    # kube-scheduler gives the weight 1 to a score plugin that has none in the profile.
    assert weights == {name: found[name] or int(bool(table[name].score)) for name in weights}


@pytest.mark.parametrize("schema", SCHEMAS)
async def test_every_field_is_classified(shared_cluster: Cluster, schema: str) -> None:
    """The table has the fields of the API server's OpenAPI schema, which includes those behind feature gates."""
    async with admin(shared_cluster) as api:
        schemas = (await api.send("GET", "/openapi/v3/api/v1"))["components"]["schemas"]

    assert set(schemas[f"io.k8s.api.core.v1.{schema}"]["properties"]) == set(rules(schema)), FIX
