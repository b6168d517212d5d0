"""Run the Python programs of the README, a tutorial and a concept page, as printed except for the address."""

import pytest

from berth.channel import DEFAULT_TARGET
from berth.testing import Cluster
from testkit.files.markdown import blocks
from testkit.paths import QUICKSTART, ROOT

README = (ROOT / "README.md").read_text(encoding="utf-8")
TUTORIAL = (ROOT / "docs" / "tutorials" / "controller.md").read_text(encoding="utf-8")
RUNS = (ROOT / "docs" / "concepts" / "runs.md").read_text(encoding="utf-8")
PLACED = "6 Runtime Pods fit\nbound to python-2\n"
RESERVATIONS = (ROOT / "docs" / "concepts" / "reservations.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("page", "manifests", "want_outputs"),
    [
        pytest.param(README, QUICKSTART, [PLACED], id="readme"),
        pytest.param(RUNS, QUICKSTART, [PLACED], id="runs"),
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


def test_the_go_program_of_the_manual_is_the_one_that_the_node_test_runs():
    page = (ROOT / "docs" / "tasks" / "ask-from-a-pod.md").read_text(encoding="utf-8")
    assert blocks(page, "go") == [(ROOT / "go" / "example" / "ask" / "main.go").read_text(encoding="utf-8")]
