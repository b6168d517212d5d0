"""Run the Python programs of the README, a tutorial and a concept page, as printed except for the address."""

import textwrap

import pytest
import yaml

from berth.channel import DEFAULT_TARGET
from berth.testing import Cluster
from berth_server.config.loading import parse_config
from testkit.files.markdown import blocks, examples
from testkit.paths import QUICKSTART, ROOT

README = (ROOT / "README.md").read_text(encoding="utf-8")
TUTORIAL = (ROOT / "docs" / "tutorials" / "controller.md").read_text(encoding="utf-8")
PLACED = "2 Runtime Pods fit\nbound to shell-1\n"
RESERVATIONS = (ROOT / "docs" / "concepts" / "reservations.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("page", "manifests", "want_outputs"),
    [
        pytest.param(README, QUICKSTART, [PLACED], id="readme"),
        pytest.param(TUTORIAL, QUICKSTART, blocks(TUTORIAL, "text"), id="tutorial"),
        pytest.param(RESERVATIONS, ROOT / "examples" / "reservation.yaml", blocks(RESERVATIONS, "text"), id="concept"),
    ],
)
def test_the_programs_print_what_the_page_says(page, manifests, want_outputs, capsys):
    outputs = []
    with Cluster(manifests) as cluster:
        for program in blocks(page, "python"):
            exec(program.replace(DEFAULT_TARGET, cluster.target), {})  # noqa: S102 - our own page
            outputs.append(capsys.readouterr().out)
    assert outputs == want_outputs


def test_the_profile_for_packing_fills_one_pod_first():
    with Cluster(driver=True, config=yaml.safe_load(*examples("concepts/runs", "yaml"))) as cluster:
        for name in ("py-2", "py-1"):
            cluster.add_runtime_pod(name, runtime="py")
        runs = [
            cluster.create({"kind": "Run", "metadata": {"name": name}, "spec": {"runtime": "py"}}) for name in "abc"
        ]
    assert [run["status"]["assignedPod"] for run in runs] == ["py-1", "py-1", "py-2"]


@pytest.mark.parametrize(
    "page", ["concepts/devices", "concepts/groups", "concepts/pods", "concepts/queue", "tasks/share-a-pool"]
)
def test_the_server_accepts_the_settings_of_a_page(page):
    settings = examples(page, "yaml")[-1]
    assert not parse_config(settings).warnings


def test_the_python_program_for_a_pod_prints_the_scores_of_the_go_program(capsys):
    """Only the connection differs: `in_cluster` needs a Pod, which the node test has."""
    (program,) = examples("tasks/ask-from-a-pod", "py")
    with Cluster(QUICKSTART) as cluster:
        exec(program.replace('.in_cluster("kruntimes-system")', f"({cluster.target!r})"), {})  # noqa: S102 - our own page
    assert capsys.readouterr().out.splitlines() == examples("tasks/ask-from-a-pod", "text")[0].splitlines()[2:]


def test_the_go_program_of_the_manual_is_the_one_that_the_node_test_runs():
    assert examples("tasks/ask-from-a-pod", "go") == [
        (ROOT / "go" / "example" / "ask" / "main.go").read_text(encoding="utf-8")
    ]


def test_the_handler_of_the_manual_is_that_of_the_gateway():
    handler = textwrap.indent(examples("tasks/web-service", "py")[0], "    ")
    assert handler in (ROOT / "examples" / "gateway.py").read_text(encoding="utf-8")
