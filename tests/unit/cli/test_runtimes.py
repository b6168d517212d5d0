"""What the command line says about pools of Runtime Pods, and about the slips of their users."""

import json

import pytest

from testkit.builders import ago, run, runtime_pod, scheduled_ago, workspace
from testkit.cli import Cluster, ask_about, berth
from testkit.e2e.process import serving
from testkit.queueing.shares import priority_class, team_run

pytestmark = pytest.mark.costly

POD = runtime_pod(capacity={"runs": 1})
FULL = [POD, team_run("busy", "red", on=POD)]
DRAINING = runtime_pod("p2", capacity={"runs": 0})
LEAVING = runtime_pod("p2")
LEAVING["metadata"]["annotations"] = {"berth.dev/leaving": "2099-01-01T00:00:00.5Z"}
OVERDUE = runtime_pod("p2")
OVERDUE["metadata"]["annotations"] = {"berth.dev/leaving": "not a time"}
EVICTED = runtime_pod("p2")
EVICTED["metadata"]["annotations"] = LEAVING["metadata"]["annotations"] | {"berth.dev/evicting-until": ago(0)}
ABANDONED = runtime_pod("p2")
ABANDONED["metadata"]["annotations"] = LEAVING["metadata"]["annotations"] | {"berth.dev/evicting-until": ago(2)}
BUSY = [*FULL, DRAINING, team_run("a", "blue"), team_run("b", "blue"), run("c", requests={"gpu": 1})]
UNCLAIMED = [POD, run(on=POD, phase="Scheduled", status=scheduled_ago(301))]
ANNOTATED = run(annotations={"berth.dev/priority-class": "urgent"})


@pytest.mark.parametrize(
    ("objects", "command", "want"),
    [
        pytest.param(BUSY, "get runtimes", "py 1/2 2 59s 2 1 runs 1/1 1 Drained", id="a pool's row"),
        pytest.param(BUSY, "get runtime py -o name", "runtime/py", id="its name"),
        pytest.param(BUSY, "get runtimes -l a=b", "cannot be selected by labels", id="it has no labels"),
        pytest.param(BUSY, "describe runtime/py", "Lacks: 2 Pods of capacity runs=1", id="what it lacks"),
        pytest.param(BUSY, "describe runtime py", "blue 0 2 59s 0", id="its teams"),
        pytest.param(BUSY, "describe runtime/pi", "runtime pi has no Pod in namespace ns", id="no such pool"),
        pytest.param(BUSY, "describe runtimepod/p2", "State: Drained Next step: Remove it", id="a Pod's state"),
        pytest.param(BUSY, "why", "insufficient slots", id="no slot"),
        pytest.param([POD], "simulate --drain candidate/p1", "Nothing would move", id="an empty drain"),
        pytest.param([LEAVING], "get runtimes", "1 Leaving", id="leaving"),
        pytest.param([EVICTED], "get runtimes", "1 Leaving", id="an eviction that is repeated"),
        pytest.param([ABANDONED], "get runtimes", "py 1/1", id="an abandoned eviction, without a guard"),
        pytest.param([LEAVING], "describe runtimepod/p2", "State: Leaving Next step: Wait", id="leaving, in time"),
        pytest.param([OVERDUE], "describe runtimepod/p2", "p2 -n ns berth.dev/leaving-", id="leaving, overdue"),
        pytest.param(
            [LEAVING, run(), run("b", on=LEAVING), run("c", on=LEAVING)],
            "why a",
            "1 RuntimePodLeaving",
            id="a full leaving Pod",
        ),
        pytest.param([LEAVING, run()], "why a", "Leaving, and closed to new Runs", id="only a leaving Pod"),
        pytest.param(
            [LEAVING, run(on=LEAVING, phase="Running")],
            "simulate --drain candidate/p2",
            "already leaving, and the guard waits for its work until 2099-01-01T00:00:00Z",
            id="the drain of a leaving Pod",
        ),
        pytest.param(UNCLAIMED, "why a", "has not claimed it for 5m", id="unclaimed"),
        pytest.param(UNCLAIMED, "why", "kubectl logs p1", id="unclaimed, in the overview"),
        pytest.param(
            [POD, DRAINING, workspace(bound="p2"), run(workspace="w")],
            "why a",
            "kruntimes.io/capacity.runs=1 on p2, which ends its drain",
            id="a workspace on a drained Pod",
        ),
        pytest.param([POD, run(runtime="Pyy")], "why a", "Did you mean py in spec.runtime?", id="a runtime's name"),
        pytest.param([POD, run(runtime="go")], "why", "in namespace ns are: py.", id="another runtime"),
        pytest.param([runtime_pod(namespace="x"), run()], "why a", "check the Run's namespace", id="the namespace"),
        pytest.param([*FULL, run(labels={"x.io/Team": "a"})], "why a", "has the label x.io/Team", id="a team's label"),
        pytest.param([POD, ANNOTATED], "why a", "write it as a label", id="an annotated priority"),
        *(
            pytest.param(
                [POD, priority_class("u", value), team_run("a", "a", "u")],
                "why a",
                "is invalid",
                id=f"priority {value}",
            )
            for value in ("1000", 1.5, 2**31, None)
        ),
    ],
)
def test_the_answer(tmp_path, objects, command, want):
    config = tmp_path / "config.yaml"
    config.write_text(json.dumps({"kinds": {"run": {"shareBy": "team"}}}))
    output = Cluster(tmp_path, *objects).ask(*command.split(), "--config", str(config)).output
    assert want in " ".join(output.split())
    assert "assumes no fair shares" not in output


OWN_LABEL = "berth.dev/team"


@pytest.mark.parametrize("command", ["why a", "why", "describe runtime/py"])
@pytest.mark.parametrize(
    ("other", "want_teams"),
    [
        pytest.param(run("b"), False, id="no label"),
        pytest.param(run("b", runtime="go", labels={OWN_LABEL: "x"}), False, id="in another pool"),
        pytest.param(run("b", on=POD, labels={OWN_LABEL: "x"}), True, id="on a placed Run"),
    ],
)
def test_answers_mention_teams_only_if_the_pool_has_some(tmp_path, other, command, want_teams):
    config = tmp_path / "config.yaml"
    config.write_text(json.dumps({"kinds": {"run": {"shareBy": OWN_LABEL}}}))
    cluster = Cluster(tmp_path, *FULL, run(labels={"team": "red"}), other)
    output = cluster.ask(*command.split(), "--config", str(config)).output.lower()
    assert ("team" in output or "share" in output) == want_teams


@pytest.mark.parametrize(("others", "want"), [([], False), ([run("b")], True)], ids=["alone", "with a rival"])
def test_a_remedy_without_the_configuration_states_its_order(tmp_path, others, want):
    assert ("assumes no fair shares" in Cluster(tmp_path, *FULL, run(), *others).ask("why", "a").output) == want


@pytest.mark.parametrize(
    ("waiting", "want"),
    [
        pytest.param([run()], True, id="a slot"),
        pytest.param([run(mode={"session": {}})], True, id="a session"),
        pytest.param([run(workspace="w"), workspace(bound="p2")], True, id="a workspace there"),
        pytest.param([run(workspace="w"), workspace(bound="p1")], False, id="a workspace elsewhere"),
        pytest.param([run(requests={"tpu": 1})], False, id="a resource that the Pod lacks"),
    ],
)
def test_a_draining_pod_is_named_only_if_the_run_could_use_it(tmp_path, waiting, want):
    assert ("Draining, and closed" in Cluster(tmp_path, *FULL, DRAINING, *waiting).ask("why", "a").output) == want


def test_a_runtime_shows_its_own_kept_slots(tmp_path):
    pod = runtime_pod(capacity={"runs": 4})
    large = team_run("large", age=900, requests={"runs": 4}, status={"message": "no room"})
    cluster = Cluster(tmp_path, pod, runtime_pod("p2", runtime="go"), run("busy", on=pod), large)
    with serving(cluster=cluster.path) as (_process, target):
        own, other = (berth("describe", "runtime", name, "-n", "ns", "--server", target) for name in ("py", "go"))
    assert "Kept slots: 4 on p1 for run/large" in " ".join(own.output.split())
    assert (other.exit_code, "Kept" in other.output) == (0, False)


def test_the_names_and_the_rest_add_up(tmp_path, monkeypatch):
    monkeypatch.setattr("berth.cli.why.explanation._MAX_NAMES_PER_CAUSE", 2)
    assert "run/a, run/b, +3 more" in Cluster(tmp_path, *FULL, *map(run, "abcde")).ask("why").output


@pytest.mark.parametrize(
    ("manifest", "want_code"),
    [
        pytest.param(run(), 0, id="none"),
        pytest.param(run(resources={"limits": {"gpu": 1}}), 4, id="limits"),
        pytest.param(run(priorityClassName="urgent"), 4, id="priorityClassName"),
        pytest.param(ANNOTATED, 4, id="an annotated priority"),
        pytest.param(run(labels={"berth.dev/pod-group-name": "g"}), 4, id="a labelled group"),
    ],
)
def test_an_ignored_field_fails_strict(tmp_path, manifest, want_code):
    task = manifest | {"apiVersion": "kruntimes.io/v1alpha1", "spec": manifest["spec"] | {"mode": {"task": {}}}}
    result = ask_about(Cluster(tmp_path, POD), "why --strict", task)
    assert (result.exit_code, "has no effect on a Run" in result.output) == (want_code, bool(want_code))
