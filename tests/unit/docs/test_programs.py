"""Run the Python programs of the README, a tutorial and a concept page, as printed except for the address."""

import pytest

from berth.channel import DEFAULT_TARGET
from berth.testing import Cluster
from testkit.markdown import blocks
from testkit.paths import QUICKSTART, ROOT

README = (ROOT / "README.md").read_text(encoding="utf-8")
TUTORIAL = (ROOT / "docs" / "tutorials" / "controller.md").read_text(encoding="utf-8")
RESERVATIONS = (ROOT / "docs" / "concepts" / "reservations.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("page", "manifests", "want_outputs"),
    [
        pytest.param(README, QUICKSTART, ["bound to worker-4\n"], id="readme"),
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
