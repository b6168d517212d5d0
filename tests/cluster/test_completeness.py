"""The table of kube-scheduler's rules has every plugin and field of the real programs, and nothing else."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from testkit.cluster.api import admin
from testkit.cluster.binaries import Binaries
from testkit.cluster.processes import Cluster
from testkit.programs.needs import skip
from tools.generators import feature_gates
from tools.generators.scheduler_rules import SCHEMAS, TABLE, rules

pytestmark = pytest.mark.cluster
FIX = f"classify each new name in {TABLE.name}, remove the others, and run make rules-docs"
DEVICES = ("apis/resource.k8s.io/v1", "io.k8s.api.resource.v1.")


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


async def schemas_of(cluster: Cluster, path: str, package: str) -> dict[str, dict]:
    """Return the properties of each type of a package. OpenAPI includes the fields behind feature gates."""
    async with admin(cluster) as api:
        schemas = (await api.send("GET", f"/openapi/v3/{path}"))["components"]["schemas"]
    return {
        name.removeprefix(package): schema.get("properties", {})
        for name, schema in schemas.items()
        if name.startswith(package)
    }


async def test_every_field_is_classified(shared_cluster: Cluster) -> None:
    schemas = await schemas_of(shared_cluster, "api/v1", "io.k8s.api.core.v1.")
    schemas |= await schemas_of(shared_cluster, *DEVICES)

    assert {name: set(schemas[name]) for name in SCHEMAS} == {name: set(rules(name)) for name in SCHEMAS}, FIX


async def test_every_type_in_a_slice_or_claim_is_classified(shared_cluster: Cluster) -> None:
    """A field that is a caveat or irrelevant stands for everything in it."""
    schemas = await schemas_of(shared_cluster, *DEVICES)
    classified = schemas.keys() & set(SCHEMAS)
    evaluated = [schemas[name][field] for name in classified for field, rule in rules(name).items() if rule.evaluated]

    fields = json.dumps([schemas["ResourceSlice"], schemas["ResourceClaim"], *evaluated])

    assert set(re.findall(rf"#/components/schemas/{re.escape(DEVICES[1])}(\w+)", fields)) == classified, FIX


def test_the_stages_and_defaults_are_those_of_the_sources() -> None:
    if shutil.which("go") is None:
        skip("Kubernetes' sources come from Go's module cache: install Go")

    assert feature_gates.stored() == feature_gates.from_sources(SCHEMAS), "run make rules-docs"
