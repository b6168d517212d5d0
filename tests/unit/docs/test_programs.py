"""Run the Python programs of the README and of the controller's tutorial, as printed except for the address."""

import pytest

from berth.channel import DEFAULT_TARGET
from berth.testing import Cluster
from testkit.markdown import blocks
from testkit.paths import QUICKSTART, ROOT

README = (ROOT / "README.md").read_text(encoding="utf-8")
TUTORIAL = (ROOT / "docs" / "tutorials" / "controller.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("page", "want_outputs"),
    [
        pytest.param(README, ["bound to worker-4\n"], id="readme"),
        pytest.param(TUTORIAL, blocks(TUTORIAL, "text"), id="tutorial"),
    ],
)
def test_the_programs_print_what_the_page_says(page, want_outputs, capsys):
    outputs = []
    with Cluster(QUICKSTART) as cluster:
        for program in blocks(page, "python"):
            exec(program.replace(DEFAULT_TARGET, cluster.target), {})  # noqa: S102 - our own page
            outputs.append(capsys.readouterr().out)
    assert outputs == want_outputs
