"""The CRDs of the test kit give the verdicts of kruntimes' own, and both accept every Run that Berth shows its users.

KRUNTIMES_CRDS names a folder with the real CRDs. Without them, only those of the test kit are asked.
"""

import ast
import os
import re
from pathlib import Path

import pytest
import yaml

from berth_server.api.ports import RefusedError
from testkit.builders import joins, term
from testkit.cluster.api import admin
from testkit.cluster.kruntimes import now, run_manifest
from testkit.cluster.processes import CRDS, running
from testkit.files import markdown
from testkit.paths import ROOT

REAL = Path(os.environ.get("KRUNTIMES_CRDS") or ROOT.parent / "shared" / "kruntimes")
CONDITION = {"type": "Scheduled", "status": "True", "reason": "Assigned", "message": "", "lastTransitionTime": now()}


@pytest.fixture(scope="module", params=[CRDS, REAL], ids=["test kit", "kruntimes"])
def cluster(request, binaries, tmp_path_factory):
    if not request.param.is_dir():
        pytest.skip("set KRUNTIMES_CRDS to a folder with the CRDs of kruntimes")
    with running(binaries, tmp_path_factory.mktemp("crds"), request.param) as started:
        yield started


def runs_in(path):
    """Return the Runs in a file's YAML, and in its lines of Python."""
    text = path.read_text()
    sources = markdown.blocks(text, "yaml") if path.suffix == ".md" else [text]
    documents = [each for source in sources if "kind: Run" in source for each in yaml.safe_load_all(source)]
    documents += map(ast.literal_eval, re.findall(r'\{.*"kind": "Run".*\}', text))
    return [each for each in documents if each and each.get("kind") == "Run"]


async def test_every_run_of_the_examples_and_the_manual_is_accepted(cluster):
    runs = [run for path in (*ROOT.glob("examples/**/*.yaml"), *markdown.documents()) for run in runs_in(path)]
    assert len(runs) > 80
    async with admin(cluster) as api:
        for number, run in enumerate(runs):
            name = f"example-{number}"
            manifest = run_manifest("default", name) | {"spec": run["spec"]}
            await api.send(
                "POST", "/apis/kruntimes.io/v1alpha1/namespaces/default/runs?fieldValidation=Strict", manifest
            )
            await api.patch("Run", "default", name, {"status": run.get("status", {})})


@pytest.mark.parametrize(
    ("spec", "change", "want_accepted"),
    [
        pytest.param({"mode": None}, {}, False, id="no mode"),
        pytest.param({"mode": {}}, {}, False, id="an empty mode"),
        pytest.param({"mode": {"task": {}, "function": {}}}, {}, False, id="both modes"),
        pytest.param({"runtime": "a/b"}, {}, False, id="a runtime that is no label"),
        pytest.param({"resources": {"requests": {"gpu": "many"}}}, {}, False, id="no quantity"),
        pytest.param({"resources": {"requests": {"gpu": "-1.5"}}}, {}, True, id="a negative fraction"),
        pytest.param({"workspace": {"name": ""}}, {}, False, id="a workspace without a name"),
        pytest.param({"workspace": {"name": "w", "kind": "Other"}}, {}, False, id="another kind of workspace"),
        pytest.param({"affinity": joins(term())}, {}, False, id="an empty selector"),
        pytest.param({"affinity": joins(term(a="b") | {"topologyKey": "zone"})}, {}, False, id="another topology"),
        pytest.param({"affinity": joins(term(a="b/c"))}, {}, True, id="an invalid selector"),
        pytest.param({}, {"spec": {"runtime": "go"}}, False, id="a new runtime"),
        pytest.param({}, {"spec": {"resources": {"requests": {"gpu": 1}}}}, False, id="new requests"),
        pytest.param({}, {"spec": {"affinity": joins(term(a="b"))}}, False, id="a new affinity"),
        pytest.param({}, {"spec": {"cancelRequested": True}}, True, id="cancelled"),
        pytest.param({"cancelRequested": True}, {"spec": {"cancelRequested": False}}, False, id="resumed"),
        pytest.param({}, {"status": {"message": "only"}}, True, id="no phase"),
        pytest.param({}, {"status": {"phase": ""}}, False, id="an empty phase"),
        pytest.param({}, {"status": {"conditions": [CONDITION]}}, True, id="a condition"),
        pytest.param({}, {"status": {"conditions": [CONDITION | {"reason": ""}]}}, False, id="no reason"),
        pytest.param({}, {"status": {"conditions": [CONDITION | {"message": None}]}}, False, id="no message"),
    ],
)
async def test_a_verdict(cluster, spec, change, want_accepted):
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        try:
            await api.create(run_manifest(namespace, "a", **spec))
            await api.patch("Run", namespace, "a", change, status="status" in change)
        except RefusedError:
            assert not want_accepted
        else:
            assert want_accepted
