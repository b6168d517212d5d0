"""`simulate --helm` reads a release as Helm prints it. `tests/cluster` has the dry runs."""

import json
from io import BytesIO
from unittest.mock import ANY, AsyncMock, Mock

import pytest

from berth.application import InputError
from berth.application.helm import HelmRelease, ReleaseHook, of_upgrade, read_release
from berth.application.helm_objects import TriedObject
from berth.application.values import put
from berth.cli.simulate import helm_upgrade
from testkit.cli import Cluster, berth
from testkit.cluster.forecasts.charts import WIDGET
from testkit.fakes.helm import app
from testkit.forecasting.releases import RAY, release, running
from testkit.pods import node_json


def named(name):
    return f"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: overridden\n  name: {name}\n"


@pytest.mark.parametrize(("version", "want"), [(1, ["pre-install", "a"]), (2, ["pre-upgrade", "a", "post-upgrade"])])
def test_the_objects_come_in_helms_order(version, want):
    hooks = [ReleaseHook(named(event), [event]) for event in ("post-upgrade", "test", "pre-install", "pre-upgrade")]
    found = HelmRelease("r", "ns", version, named("a"), hooks).in_order()
    assert [body["metadata"]["name"] for body in found] == want


def test_hooks_run_by_weight_and_then_by_name():
    given = [("c", 0), ("b", 0), ("z", -1), ("a", 1)]
    hooks = [ReleaseHook(named(name), ["pre-upgrade"], weight, name) for name, weight in given]
    found = HelmRelease("r", "ns", 2, "", hooks).in_order()
    assert [body["metadata"]["name"] for body in found] == ["z", "b", "c", "a"]


@pytest.mark.parametrize(
    ("change", "want_workloads"),
    [({"retention": "45d"}, 0), ({"version": "v3"}, 0), ({"replicas": 2}, 1), ({"storage": {"emptyDir": {}}}, 1)],
)
@pytest.mark.parametrize("kind", ["Prometheus", "Alertmanager"])
def test_a_change_that_cannot_affect_placement_is_not_simulated(kind, change, want_workloads):
    live = {"apiVersion": "monitoring.coreos.com/v1", "kind": kind, "metadata": {"name": "main"}, "spec": {}}
    application = of_upgrade([TriedObject(live | {"spec": change}, live=live)], "ns", "")
    assert len(application.workloads) == want_workloads


@pytest.mark.parametrize(
    "nothing", ["", "# Source: a.yaml", "kind: List\nitems:", "kind: ConfigMapList\nitems:", "kind: List\nitems: []"]
)
def test_a_template_may_render_nothing(nothing):
    assert len(HelmRelease("r", "ns", 2, f"{nothing}\n---\n{named('a')}").in_order()) == 1


@pytest.mark.parametrize("source", ["-", "release.json"])
@pytest.mark.parametrize("lines", ["", "Pulled: example.com/a:1\nDigest: sha256:0f\n", "Saving 1 charts\n\nDone.\n"])
def test_helms_progress_lines_are_skipped(tmp_path, monkeypatch, source, lines):
    printed = lines + json.dumps({"name": "r", "namespace": "ns", "version": 2, "manifest": named("a")})
    monkeypatch.chdir(tmp_path)
    (tmp_path / "release.json").write_text(printed)
    assert read_release(source, BytesIO(printed.encode())) == HelmRelease("r", "ns", 2, named("a"), stored_bytes=ANY)


def test_a_typo_that_the_dry_run_has_accepted_is_only_a_warning():
    manifest = put(release(), ("spec", "template", "spec", "toleration"), [])
    application = of_upgrade([TriedObject(manifest)], "ns", "")
    assert ("unknown field" in application.warnings[0], application.misspelled) == (True, {})


def test_an_unchanged_custom_resource_may_have_the_name_of_a_built_in_kind():
    service = WIDGET | {"kind": "Service"}
    assert not of_upgrade([TriedObject(service, is_unchanged=True)], "ns", "").warnings


@pytest.mark.costly
@pytest.mark.parametrize(("cpu", "method", "want"), [("1", "ssa", (0, False, False)), ("3", "", (3, True, True))])
def test_the_answer_names_its_limits(tmp_path, monkeypatch, cpu, method, want):
    """The release renames its Deployment."""
    new = TriedObject(release(cpu=cpu, name="new"), why_unvalidated="a reason").with_caveat("a limit")
    tried = [new, TriedObject(release(), is_dropped=True)]
    monkeypatch.setattr(helm_upgrade, "try_release", AsyncMock(return_value=tried))
    read = helm_upgrade.read
    monkeypatch.setattr(helm_upgrade, "read", lambda _, *rest, force: read(Mock(), *rest, force=force))
    printed = json.dumps({"name": "r", "namespace": "ns", "version": 2, "apply_method": method})
    cluster = Cluster(tmp_path, node_json("n1", cpu="4"), node_json("n2", cpu="4"), *running())
    result = cluster.ask("simulate", "--helm", "--exit-code", "--strict", "-f", "-", text=printed)
    assert (result.exit_code, "still counts Deployment w," in result.stdout, "--force-replace" in result.stderr) == want
    assert "note: could not validate Deployment new: a reason" in result.stderr
    assert "note: Deployment new: a limit" in result.stderr


@pytest.mark.parametrize("text", ["", "{", "[]", json.dumps(WIDGET), "a: 1\n---\nb: 2"])
def test_other_input_names_the_right_command(text):
    with pytest.raises(InputError, match=r"stdin: .*helm upgrade --dry-run=server -o json"):
        read_release("-", BytesIO(text.encode()))


@pytest.mark.parametrize(("is_unchanged", "want"), [(True, (1, 0)), (False, (2, 1))])
def test_only_changed_custom_resources_count(is_unchanged, want):
    application = of_upgrade([TriedObject(body, is_unchanged) for body in (WIDGET, RAY, release())], "ns", "")
    assert (len(application.workloads), len(application.warnings)) == want


@pytest.mark.parametrize("flag", ["--helm", "--force-conflicts"])
def test_it_needs_a_real_cluster(flag):
    result = berth("simulate", flag, "-f", "-", "--cluster", "cluster.json")
    assert (result.exit_code, f"{flag} needs" in result.stderr) == (2, True)


LARGE = {"resources": {"requests": {"cpu": "9"}}}
LAST_LINES = {
    "harmless": (TriedObject(release(cpu="1", name="new")), 0, "1 of 1 workload fits"),
    "no-workload": (TriedObject(WIDGET, is_unchanged=True), 0, "The upgrade changes no workload"),
    "refused": (TriedObject(WIDGET, refusal="no"), 3, "The upgrade would fail: Widget widget is refused"),
    "too-large": (TriedObject(release(cpu="9")), 3, "The upgrade would fail: Deployment ns/w "),
    "caveat": (
        TriedObject(put(release(cpu="1"), ("spec", "template", "spec", "schedulerName"), "other")),
        4,
        "Not certain: Deployment ns/w: not evaluated",
    ),
    "stall": (TriedObject(WIDGET, stall="no"), 3, "The upgrade would fail: Widget widget stays Pending"),
    **{
        kind: (TriedObject(app(kind, main=LARGE)), 4, f"Not certain: {kind} ns/web: Helm does not wait for its Pods")
        for kind in ("CronJob", "Job")
    },
    "doubt": (TriedObject(release(cpu="1"), doubt="a doubt"), 4, "Not certain: Deployment w: a doubt"),
}


@pytest.mark.costly
@pytest.mark.parametrize(("tried", "want_code", "want_start"), LAST_LINES.values(), ids=LAST_LINES)
def test_the_last_line_agrees_with_the_exit_code(tmp_path, monkeypatch, tried, want_code, want_start):
    monkeypatch.setattr(helm_upgrade, "try_release", AsyncMock(return_value=[tried]))
    read = helm_upgrade.read
    monkeypatch.setattr(helm_upgrade, "read", lambda _, *rest, force: read(Mock(), *rest, force=force))
    printed = json.dumps({"name": "r", "namespace": "ns", "version": 2})
    cluster = Cluster(tmp_path, node_json("n1", cpu="4"))
    result = cluster.ask("simulate", "--helm", "--exit-code", "--strict", "-f", "-", text=printed)
    assert result.exit_code == want_code
    assert result.stdout.splitlines()[-1].startswith(want_start)
