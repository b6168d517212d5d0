"""The benchmark of waits plays preemption if the jobs differ in priority."""

import pytest

from benchmarks.waits.__main__ import main

TRACE = """job_id,submission_time,duration,num_gpu,priority
lone,0,36000,8,0
gang,900,36000,24,0
urgent,6300,7200,8,1
"""


@pytest.mark.costly
def test_the_model_stops_the_younger_gang_and_berth_the_lone_pod(tmp_path, capsys):
    """The gang last saved 30 minutes ago, and the Pod 45. Two members idle for the two hours of the urgent job."""
    trace = tmp_path / "jobs.csv"
    trace.write_text(TRACE)
    main(["--trace", str(trace), "--nodes", "4", "--check-every", "3600"])
    *_, titles, model, berth = (" ".join(line.split()) for line in capsys.readouterr().out.splitlines())
    assert titles == "whole Node several Nodes whole Node @1 evicted Pods stopped gangs lost held"
    assert model == "kube's victims 0.00 (0) 2.00 (2) 0.00 (0) 1 1 12 32"
    assert berth == "Berth's defaults 2.01 (2) 0.00 (0) 0.01 (0) 1 0 6 0"
