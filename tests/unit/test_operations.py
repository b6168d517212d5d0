"""The guards for Runs save Runs in the scenarios of `benchmarks.operations`, and delay nobody."""

import pytest

from benchmarks.operations.__main__ import main

pytestmark = pytest.mark.costly


def figures(capsys, scenario, load):
    main(["--only", scenario, "--loads", str(load), "--seeds", "1"])
    cells = capsys.readouterr().out.splitlines()[-1].strip("| ").split(" | ")
    return [float(cell) for cell in cells[3:]]


@pytest.mark.parametrize(("scenario", "load"), [("broken", 40), ("broken", 85), ("announced", 40)])
def test_they_save_most_runs(capsys, scenario, load):
    failed_without, failed, _, _ = figures(capsys, scenario, load)
    assert 4 * failed < failed_without


@pytest.mark.parametrize("scenario", ["nothing", "cordoned", "trickle", "burst"])
def test_healthy_runs_wait_no_longer(capsys, scenario):
    _, failed, wait_without, wait = figures(capsys, scenario, 85)
    assert failed == 0
    assert wait <= 1.05 * wait_without
