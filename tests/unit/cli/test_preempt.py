"""`berth preempt`, and previews in `why` and `simulate`. docs/tasks/preview-preemption.md tests the layout."""

import json

import pytest

from berth.cli.wording import preemption_text
from berth.testing import Cluster
from berth.v1 import preemption_pb2 as pb
from testkit.cli import berth
from testkit.objects.manifests import pod_manifest
from testkit.paths import ROOT

CONTAINER = {"name": "main", "image": "main", "resources": {"limits": {"nvidia.com/gpu": 2}}}


def ask(line, text=None):
    return berth(*line.split(), "-n", "ml", "--cluster", str(ROOT / "examples" / "full-cluster.yaml"), text=text)


def deployment(replicas, priority_class="urgent"):
    template = {"spec": {"priorityClassName": priority_class, "containers": [CONTAINER]}}
    spec = {"replicas": replicas, "template": template}
    return json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "api"}, "spec": spec})


@pytest.mark.parametrize(
    ("text", "victims", "code"),
    [
        pytest.param(deployment(1), ["notebook-0"], 0, id="one-pod"),
        pytest.param(deployment(2), ["notebook-0", "notebook-1"], 0, id="replicas"),
        pytest.param(deployment(1, ""), [], 3, id="one-pod-too-low"),
        pytest.param(deployment(2, ""), [], 3, id="replicas-too-low"),
    ],
)
def test_json_always_has_a_list_of_victims(text, victims, code):
    done = ask("preempt -f - --dry-run -o json --exit-code", text)
    found = [(each["namespace"], each["name"]) for each in json.loads(done.stdout)["victims"]]
    assert (found, done.exit_code) == ([("research", name) for name in victims], code)


@pytest.mark.parametrize(
    ("line", "code", "error"),
    [
        ("preempt pod/eval", 2, "add --dry-run"),
        ("preempt --dry-run", 2, "name one Pod, Run or group"),
        ("preempt pod/eval -f x.yaml --dry-run", 2, "name one Pod, Run or group"),
        ("preempt group/typo --dry-run", 1, "there is no group ml/typo"),
        ("preempt run/eval --dry-run", 1, "in namespace ml; the dump contains no Runs"),
    ],
)
def test_mistakes(line, code, error):
    done = ask(line)
    assert (done.exit_code, done.stdout) == (code, "")
    assert error in done.stderr


@pytest.mark.one_in(3)
@pytest.mark.parametrize("line", ["why pod/eval", "why pod/train-0", "why group/train", "why", "why -f -"])
def test_why_replaces_the_caveat_with_the_victims(line):
    text, data = (ask(f"{line} {form}", deployment(2)).stdout for form in ("", "-o json"))
    assert "Victims: research/notebook-0" in text
    assert '"notebook-0"' in data
    assert "DefaultPreemption" not in text + data


@pytest.mark.parametrize("form", ["table", "name"])
@pytest.mark.parametrize("verb", ["filter", "score"])
def test_lists_of_candidates_show_caveats_on_stderr(verb, form):
    done = ask(f"{verb} pod/eval -o {form}")
    assert "Not evaluated: DefaultPreemption" in done.stderr
    assert "DefaultPreemption" not in done.stdout


def test_simulate_preempts_only_on_request():
    plain, preempting = (ask(f"simulate -f - --exit-code {flag}", deployment(2)) for flag in ("", "--preempt"))
    assert (plain.exit_code, preempting.exit_code) == (3, 0)
    assert "DefaultPreemption (see berth preempt --dry-run)" in plain.stdout
    assert preempting.stdout.endswith("(2 of 2 Pods), after 2 evictions\n")


def gpu_pod(name, **spec):
    return pod_manifest(name, labels={"app": "web"}, **{"schedulerName": "berth", "containers": [CONTAINER]} | spec)


def scheduling(kind, name, version="v1", **more):
    return {"apiVersion": f"scheduling.k8s.io/{version}", "kind": kind, "metadata": {"name": name}, **more}


def gang(priority_class):
    spec = {"schedulingPolicy": {"gang": {"minCount": 1}}, "priorityClassName": priority_class}
    return scheduling("PodGroup", "gang", "v1beta1", spec=spec)


def written(tmp_path, name, content):
    (tmp_path / name).write_text(json.dumps(content))
    return str(tmp_path / name)


def cluster_file(tmp_path, *objects, gpus=2):
    """Write one Node and three PriorityClasses, with `objects`."""
    status = {"allocatable": {"nvidia.com/gpu": str(gpus), "pods": "110"}}
    items = [
        {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "status": status},
        scheduling("PriorityClass", "high", value=100),
        scheduling("PriorityClass", "polite", value=200, preemptionPolicy="Never"),
        scheduling("PriorityClass", "broken", value="much"),
        *objects,
    ]
    return written(tmp_path, "cluster.json", {"apiVersion": "v1", "kind": "List", "items": items})


MEMBER = {"schedulingGroup": {"podGroupName": "gang"}}
USUAL = scheduling("PriorityClass", "usual", value=60, globalDefault=True)
BUDGET = {
    "apiVersion": "policy/v1",
    "kind": "PodDisruptionBudget",
    "metadata": {"name": "web"},
    "spec": {"selector": {}},
    "status": {"disruptionsAllowed": 0},
}


@pytest.mark.one_in(5)
@pytest.mark.parametrize("padding", [0, 300_000], ids=["small-file", "large-file"])
@pytest.mark.parametrize(
    ("running", "waiting", "more", "want"),
    [
        pytest.param({}, {"priorityClassName": "high"}, [], "priority 100. Preemption would evict 1", id="preemptor"),
        pytest.param({"priorityClassName": "high"}, {"priority": 50}, [], "Nothing would be evicted", id="victim"),
        pytest.param({"priorityClassName": "system-node-critical"}, {"priority": 50}, [], "Nothing would", id="system"),
        pytest.param({}, {"priorityClassName": "polite"}, [], "its preemptionPolicy is Never", id="policy"),
        pytest.param({}, {"priorityClassName": "high", "priority": 7}, [], "has priority 7.", id="own-priority"),
        pytest.param({}, MEMBER, [gang("high")], "priority 100. Preemption would evict 1", id="group"),
        pytest.param(MEMBER, {"priority": 50}, [gang("high")], "Nothing would be evicted", id="victim-group"),
        pytest.param({}, {"priorityClassName": "typo"}, [], "no valid PriorityClass typo", id="missing"),
        pytest.param({}, {"priorityClassName": "broken"}, [], "no valid PriorityClass broken", id="invalid"),
        pytest.param({"priority": 0}, {}, [USUAL], "priority 60. Preemption would evict 1", id="default-preemptor"),
        pytest.param({}, {"priority": 50}, [USUAL], "Nothing would be evicted", id="default-victim"),
        pytest.param({}, {"priorityClassName": "high"}, [USUAL], "priority 100. Preemption", id="default-unused"),
        pytest.param({"priority": 0}, MEMBER, [USUAL, gang("")], "priority 60. Preemption", id="default-group"),
    ],
)
def test_a_handwritten_cluster_may_name_priority_classes(tmp_path, padding, running, waiting, more, want):
    objects = gpu_pod("old", nodeName="n", **running) | {"padding": "x" * padding}, gpu_pod("new", **waiting), *more
    assert want in berth("preempt", "pod/new", "--dry-run", "--cluster", cluster_file(tmp_path, *objects)).output


@pytest.mark.one_in(3)
@pytest.mark.parametrize("mode", ["single", "all"])
@pytest.mark.parametrize(
    ("of_group", "own", "is_evicted"),
    [
        pytest.param({"priority": 0}, 1000, True, id="the group's is authoritative"),
        pytest.param({}, 1000, False, id="unset, higher member"),
        pytest.param({}, 50, False, id="unset, equal member"),
        pytest.param({}, 49, True, id="unset, lower member"),
    ],
)
def test_a_member_of_a_group_without_priority_is_protected_by_its_own(tmp_path, mode, of_group, own, is_evicted):
    spec = {"schedulingPolicy": {"gang": {"minCount": 1}}, "disruptionMode": {mode: {}}, **of_group}
    group = scheduling("PodGroup", "gang", "v1beta1", spec=spec)
    path = cluster_file(
        tmp_path, group, gpu_pod("old", nodeName="n", priority=own, **MEMBER), gpu_pod("new", priority=50)
    )
    answer = json.loads(berth("preempt", "pod/new", "--dry-run", "-o", "json", "--cluster", path).stdout)
    assert [each["name"] for each in answer["victims"]] == ["old"] * is_evicted


@pytest.mark.one_in(3)
@pytest.mark.parametrize("source", ["manifests", "dump"])
@pytest.mark.parametrize(
    ("settings", "want"),
    [
        pytest.param({"enabled": True}, "would evict 1 Pod, 1 of them beyond a budget", id="enabled"),
        pytest.param({"hardBudgets": True}, "budgets are a hard limit", id="hard-budgets"),
        pytest.param({"minRunTime": "10m"}, "victims must have run for 600 s", id="min-run-time"),
    ],
)
def test_offline_previews_use_the_settings_of_config(tmp_path, source, settings, want):
    path = cluster_file(tmp_path, BUDGET, gpu_pod("old", nodeName="n"), gpu_pod("new", priority=1))
    if source == "dump":
        berth("dump", dump := str(tmp_path / "dump.json"), "--no-redact", "--cluster", path)
        path = dump
    config = written(tmp_path, "config.json", {"preemption": settings})
    assert want in berth("preempt", "pod/new", "--dry-run", "--cluster", path, "--config", config).stdout


@pytest.mark.parametrize(("settings", "want_node"), [({}, None), ({"enabled": True}, "n")], ids=["default", "enabled"])
def test_a_test_cluster_preempts_if_config_says_so(tmp_path, settings, want_node):
    path = cluster_file(tmp_path, gpu_pod("old", nodeName="n"))
    with Cluster(path, driver=True, config={"preemption": settings}) as cluster:
        assert cluster.create(gpu_pod("new", priority=1))["spec"].get("nodeName") == want_node


@pytest.mark.parametrize("policy", [{"gang": {"minCount": 1}}, {"basic": {}}], ids=["gang", "basic"])
@pytest.mark.parametrize("hopeless", ["a", "z"], ids=["first", "last"])
def test_a_hopeless_member_does_not_stop_the_others_under_a_hard_budget(tmp_path, policy, hopeless):
    group = scheduling("PodGroup", "gang", "v1beta1", spec={"schedulingPolicy": policy, "priority": 1})
    members = (
        gpu_pod(hopeless, nodeSelector={"no": "such"}, **MEMBER),
        gpu_pod("m-0", **MEMBER),
        gpu_pod("m-1", **MEMBER),
    )
    running = (
        BUDGET | {"status": {"disruptionsAllowed": 1}},
        gpu_pod("old-0", nodeName="n"),
        gpu_pod("old-1", nodeName="n"),
    )
    path = cluster_file(tmp_path, group, *members, *running, gpus=4)
    config = written(tmp_path, "config.json", {"preemption": {"hardBudgets": True}})
    done = berth("preempt", "group/gang", "--dry-run", "--cluster", path, "--config", config)
    assert "Preemption would evict 1 Pod.\n" in done.stdout


def test_a_budget_that_several_workloads_break_is_listed_once(tmp_path):
    path = cluster_file(tmp_path, BUDGET, gpu_pod("old-0", nodeName="n"), gpu_pod("old-1", nodeName="n"), gpus=4)
    text = "\n---\n".join(json.dumps(gpu_pod(name, priorityClassName="high")) for name in "ab")
    answer = json.loads(berth("preempt", "-f", "-", "--dry-run", "-o", "json", "--cluster", path, text=text).stdout)
    assert answer["brokenBudgets"] == [{"namespace": "default", "name": "web", "evictions": 2}]
    assert (answer["brokenBudgetCount"], answer["budgetViolations"]) == (1, 2)


@pytest.mark.parametrize(
    ("names", "table", "summary"),
    [
        ([], "  3 in namespaces that you may not list", "  Victims: 3 in namespaces that you may not list"),
        (["a\x1b"], "  2 more in namespaces that you may not list", "  Victims: ns/a  and 2 more"),
    ],
    ids=["all-hidden", "some-hidden"],
)
def test_hidden_victims_are_counted(names, table, summary):
    victims = [pb.Victim(kind="Pod", namespace="ns", name=name) for name in names]
    answer = pb.PreviewPreemptionResponse(outcome=pb.PREEMPTION_OUTCOME_EVICTS, victims=victims, victim_count=3)
    lines = preemption_text.lines(answer)
    assert lines[-1] == table
    assert all(line.isprintable() for line in lines)
    assert list(preemption_text.summary(answer))[-1] == summary
