"""`berth preempt`, and previews in `why` and `simulate`. docs/tasks/preview-preemption.md tests the layout."""

import json

import pytest

from berth.cli import preemption_text
from berth.v1 import preemption_pb2 as pb
from testkit.markdown import ROOT
from tests.unit.cli.asking import berth

CONTAINER = {"name": "main", "image": "main", "resources": {"requests": {"nvidia.com/gpu": 2}}}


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
    ],
)
def test_mistakes(line, code, error):
    done = ask(line)
    assert (done.exit_code, done.stdout) == (code, "")
    assert error in done.stderr


@pytest.mark.parametrize("line", ["why pod/eval", "why pod/train-0", "why group/train", "why", "why -f -"])
def test_why_replaces_the_caveat_with_the_victims(line):
    text, data = (ask(f"{line} {form}", deployment(2)).stdout for form in ("", "-o json"))
    assert "Victims: research/notebook-0" in text
    assert '"notebook-0"' in data
    assert "DefaultPreemption" not in text + data


def test_simulate_preempts_only_on_request():
    plain, preempting = (ask(f"simulate -f - --exit-code {flag}", deployment(2)) for flag in ("", "--preempt"))
    assert (plain.exit_code, preempting.exit_code) == (3, 0)
    assert "DefaultPreemption (see berth preempt --dry-run)" in plain.stdout
    assert preempting.stdout.endswith("(2 of 2 Pods), after 2 evictions\n")


@pytest.mark.parametrize(
    ("names", "table", "summary"),
    [
        ([], "  3 in namespaces that you may not list", "  Victims: 3 in namespaces that you may not list"),
        (["a\x1b"], "  2 more in namespaces that you may not list", "  Victims: ns/a\x1b and 2 more"),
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
