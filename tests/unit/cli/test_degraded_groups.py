"""What `why`, `describe` and `get groups` say of a tree that has lost a member, and of its Workload."""

import pytest

from testkit.cli import Cluster
from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.pods import node_json, pod_json

LACK = "1 of the 2 groups that it needs are scheduled; PodGroup ns/workers lacks 1 of its 8 members"


def scheduled_once(group):
    return group | {"status": {"conditions": [{"type": f"{group['kind']}InitiallyScheduled", "status": "True"}]}}


def degraded(folder, *more, tree_key="", workers_key="rack"):
    """A leader and seven of eight workers fill rack a. Rack b is empty."""
    groups = [
        composite("train", key=tree_key),
        pod_group("leader", 1, parent="train"),
        pod_group("workers", 8, parent="train", key=workers_key),
    ]
    nodes = [node_json(f"{rack}1", cpu="8", labels={"rack": rack}) for rack in "ab"]
    workers = [member_pod(f"w{number}", "workers", on="a1") for number in range(7)]
    return Cluster(folder, *nodes, *map(scheduled_once, groups), member_pod("l", "leader", on="a1"), *workers, *more)


@pytest.mark.parametrize("verb", ["why", "describe"])
@pytest.mark.parametrize("has_replacement", [False, True])
def test_the_child_that_lacks_members_is_named(tmp_path, verb, has_replacement):
    cluster = degraded(tmp_path, *[member_pod("new", "workers")] * has_replacement)
    answer = cluster.ask(verb, "group/train").stdout
    assert LACK in answer
    assert ("fix its rack" in answer) == has_replacement


@pytest.mark.parametrize("subject", ["group/train", "pod/new"])
@pytest.mark.parametrize("group", ["train", "workers"])
def test_a_replacement_that_does_not_fit_is_tied_to_the_rack_of_the_running_members(tmp_path, subject, group):
    keys = {"tree_key": "rack", "workers_key": ""} if group == "train" else {}
    answer = degraded(tmp_path, member_pod("new", "workers"), **keys).ask("why", subject).stdout
    assert f"the running members of {group} fix its rack, so the others must go to rack a" in answer


def test_a_replacement_that_fits_needs_no_word_on_the_rack(tmp_path):
    cluster = degraded(tmp_path, member_pod("new", "workers"), node_json("a2", labels={"rack": "a"}))
    assert "fix its" not in cluster.ask("why", "group/train").stdout


def test_the_list_counts_the_members_that_a_gang_lacks(tmp_path):
    rows = [line.split() for line in degraded(tmp_path).ask("get", "groups").stdout.splitlines()[1:]]
    assert {row[0]: (row[2], row[5]) for row in rows} == {
        "leader": ("Scheduled", "1/1"),
        "train": ("Degraded", "8"),
        "workers": ("Degraded", "7/8"),
    }


@pytest.mark.parametrize("words", [["workload/w"], ["workload", "w"], ["workloads.scheduling.k8s.io/w"]], ids=" ".join)
def test_a_workload_has_the_pods_of_its_groups(tmp_path, words):
    others = [pod_json("alone", cpu="99"), pod_group("h", 1, workload="other"), member_pod("h0", "h", cpu="99")]
    result = degraded(tmp_path, member_pod("new", "workers"), *others).ask("why", *words)
    assert result.stdout.startswith("workload/w: 1 of 9 Pods"), result.output
