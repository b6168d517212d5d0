"""A Run in a file is evaluated as what it is, or not at all."""

import json

import pytest

from testkit.builders import runtime_pod
from testkit.cli import Cluster
from testkit.groups.group_objects import pod_group
from testkit.kruntimes import manifests
from testkit.pods import node_json

pytestmark = pytest.mark.costly
TASK = {"mode": {"task": {}}}
UNSCHEDULABLE, UNCERTAIN = 3, 4


def run(**spec):
    return manifests.task("a", "true") | {"spec": {"runtime": "py", **spec}}


def ask(tmp_path, *files, verb="simulate", flags=(), pods=True):
    cluster = Cluster(tmp_path, node_json(), *([runtime_pod()] if pods else []))
    path = tmp_path / "input.json"
    path.write_text(json.dumps({"kind": "List", "items": files}))
    return cluster.ask(verb, "-f", str(path), *flags)


@pytest.mark.parametrize(
    ("spec", "want_text"),
    [
        pytest.param({"mode": {"Session": {}}}, 'did you mean "session"?', id="a capital"),
        pytest.param({"mode": {"sesion": {}}}, 'did you mean "session"?', id="a lost letter"),  # codespell:ignore
        pytest.param({"mode": {"sandbox": {}}}, "a mode is task, function or session", id="another word"),
        pytest.param({"mode": {"task": {}, "workspace": {"name": "w"}}}, "spec.mode.workspace", id="misplaced"),
        pytest.param({"modes": {"session": {}}}, 'did you mean "mode"?', id="modes"),
        pytest.param({"mode": None}, "does not name one mode", id="a mode without a value"),
        pytest.param({"session": {}}, "does not name one mode", id="a session outside the mode"),
        pytest.param({"mode": {}}, "does not name one mode", id="an empty mode"),
        pytest.param({"mode": {"session": None}}, "does not name one mode", id="a session without braces"),
        pytest.param({"mode": "session"}, "does not name one mode", id="a word for an object"),
        pytest.param({"mode": {"task": {}, "session": {}}}, "does not name one mode", id="two modes"),
        pytest.param(TASK | {"workSpace": {"name": "w"}}, 'did you mean "workspace"?', id="workSpace"),
        pytest.param(TASK | {"worksapce": {"name": "w"}}, 'did you mean "workspace"?', id="worksapce"),
        pytest.param(TASK | {"persistentWorkspaceName": "w"}, 'did you mean "workspace"?', id="a longer name"),
        pytest.param(TASK | {"workspace": {"nmea": "w"}}, "a workspace needs a name", id="a workspace without a name"),
        pytest.param(TASK | {"workspace": {"name": "w"}}, "WorkspaceNotFound", id="a workspace that is missing"),
    ],
)
@pytest.mark.parametrize(("verb", "flags"), [("simulate", ()), ("why", ("--exit-code",))], ids=["simulate", "why"])
def test_a_wrong_mode_or_workspace_is_a_no(tmp_path, verb, flags, spec, want_text):
    result = ask(tmp_path, run(**spec), verb=verb, flags=flags)
    assert (result.exit_code, want_text in result.output) == (UNSCHEDULABLE, True), result.output


@pytest.mark.parametrize(
    "manifest",
    [
        manifests.task("a", "true"),
        manifests.session("a"),
        manifests.function("a"),
        {"kind": "Run", "spec": {"runtime": "py"}},
    ],
    ids=["task", "session", "function", "abridged"],
)
def test_a_right_mode_gets_no_warning(tmp_path, manifest):
    result = ask(tmp_path, manifest, flags=["--strict"])
    assert (result.exit_code, result.stderr) == (0, "")


@pytest.mark.parametrize(("verb", "flags"), [("simulate", ()), ("why", ("--exit-code",))], ids=["simulate", "why"])
@pytest.mark.parametrize("spec", [{}, {"source": {"inline": "1"}, "args": ["a"]}, {"handler": "main.run"}], ids=str)
def test_a_run_of_a_kruntimes_without_modes_fits_with_a_warning(tmp_path, verb, flags, spec):
    result = ask(tmp_path, run(**spec), verb=verb, flags=flags)
    assert (result.exit_code, "spec.mode: is missing" in result.stderr) == (0, True), result.output


@pytest.mark.parametrize("pods", [True, False], ids=["old Pods", "no Pods"])
@pytest.mark.parametrize("order", [1, -1], ids=["Runtime first", "Run first"])
def test_a_run_is_not_evaluated_beside_its_runtime(tmp_path, pods, order):
    files = [manifests.runtime("py", "image:2"), manifests.session("a")][::order]
    result = ask(tmp_path, *files, flags=["--strict"], pods=pods)
    assert "Run ns/a: left out\n  Not evaluated: the Pods that its Runtime" in result.stdout
    assert result.exit_code == UNCERTAIN


def test_a_gang_of_runs_beside_its_runtime_is_no_refusal(tmp_path):
    member = manifests.task("a", "true") | {"metadata": {"name": "a", "annotations": {"berth.dev/pod-group-name": "g"}}}
    result = ask(tmp_path, manifests.runtime("py", "image:2"), pod_group("g", 1), member)
    assert (result.exit_code, "Run ns/a: left out" in result.stdout) == (0, True), result.output


@pytest.mark.parametrize("metadata", [{"name": "go"}, {"name": "py", "namespace": "other"}], ids=["name", "namespace"])
def test_another_runtime_changes_nothing(tmp_path, metadata):
    result = ask(tmp_path, manifests.runtime("py", "image:2") | {"metadata": metadata}, manifests.session("a"))
    assert "Run ns/a: fits" in result.stdout
