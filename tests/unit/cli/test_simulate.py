"""`berth simulate`: how files become steps, what each option changes, and what it prints."""

import json
from pathlib import Path

import pytest

from testkit.builders import run, runtime_pod
from testkit.cli import Cluster
from testkit.groups.group_objects import composite, member_pod, member_run, pod_group
from testkit.pods import node_json, pod_json


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    """A cluster with capacity for one more Run and three more Pods."""
    running = run("busy", on=runtime_pod()), pod_group("old", 1), member_pod("old-0", "old", on="n1")
    return Cluster(tmp_path, runtime_pod(), node_json(cpu="4"), pod_json("web"), *running)


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("arguments", "want"),
    [
        ("busy", "Run ns/busy: 1 more fits"),
        ("busy --add pods=2", "Run ns/busy: 5 more fit"),
        ("busy --add candidate/p1:runs=7", "Run ns/busy: 8 more fit"),
        ("busy --without run/busy", "Run ns/busy: 2 more fit"),
        ("busy --cordon candidate/p1", "Run ns/busy: 0 more fit"),
        ("pod/web --resize node/n1:cpu=9,pods=6", "Pod ns/web: 5 more fit"),
        ("pod/web --without group/old", "Pod ns/web: 4 more fit"),
        ("pod/web --without node/n1 --add node/n1=2", "Pod ns/web: 8 more fit"),
        ("pod/web --without n1 --add n1=2", "Pod ns/web: 8 more fit"),
        ("pod/web --resize n1:cpu=9,pods=6", "Pod ns/web: 5 more fit"),
        ("pod/web --cordon n1", "Pod ns/web: 0 more fit"),
    ],
)
def test_changes(cluster: Cluster, arguments: str, want: str) -> None:
    """Each option reaches the server."""
    assert cluster.ask("simulate", "--count", "max", *arguments.split()).output.splitlines()[0] == want


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("short", "full"),
    [
        pytest.param("--drain ip-1.internal", "--drain node/ip-1.internal", id="a Node"),
        pytest.param("--drain nodes/ip-1.internal", "--drain node/ip-1.internal", id="kubectl's plural"),
        pytest.param("--drain pods-1", "--drain node/pods-1", id="a name that starts like a pool"),
        pytest.param("pods-1 --count max --without pods-1", "pods-1 --count max --without run/pods-1", id="a Run wins"),
    ],
)
def test_a_name_needs_no_kind(tmp_path: Path, short: str, full: str) -> None:
    cluster = Cluster(
        tmp_path, node_json("ip-1.internal"), node_json("pods-1"), runtime_pod(), run("pods-1", on=runtime_pod())
    )
    result = cluster.ask("simulate", *short.split())
    assert (result.exit_code, result.output) == (0, cluster.ask("simulate", *full.split()).output)


def test_a_file_with_several_trees_and_items(cluster: Cluster) -> None:
    """The objects of a tree form one step, whatever their order in the file. A Service is skipped."""
    first = member_pod("a", "leaf"), pod_group("leaf", 1, parent="top"), composite("top", 1)
    second = pod_group("runs", 1), member_run("r", "runs")
    objects = first[0], second[0], {"kind": "Service"}, *first[1:], second[1], pod_json("big", cpu="3")
    result = cluster.ask("simulate", "-f", "-", "--exit-code", text="\n".join(map(json.dumps, objects)))
    assert result.output.splitlines() == [
        "CompositePodGroup ns/top: fits, 1 of 1 member",
        "  on n1",
        "PodGroup ns/runs: fits, 1 of 1 member",
        "  on p1",
        "Pod ns/big: does not fit",
        "  No candidate fits: 1 considered",
        "    1  InsufficientCPU  cpu: needs 3, 2 free (n1)",
        "",
        "KIND                NAME      PLACED   FITS",
        "CompositePodGroup   ns/top    1/1      yes",
        "PodGroup            ns/runs   1/1      yes",
        "Pod                 ns/big    0/1      no",
        "",
        "2 of 3 workloads fit (2 of 3 Pods and Runs)",
    ]
    assert result.exit_code == 3


@pytest.mark.parametrize(
    ("arguments", "want"),
    [
        ("", "give manifests with -f"),
        ("busy --count 0", "write a positive number, or max"),
        ("busy --add node=2", "write pods=N"),
        ("busy --drain rack/a", "write node/NAME"),
        ("busy --add 2", "write pods=N"),
        ("busy --resize node/n1", "and its capacity"),
        ("busy --cordon nodes", "write node/NAME"),
    ],
)
def test_wrong_options(cluster: Cluster, arguments: str, want: str) -> None:
    """The message shows the syntax."""
    result = cluster.ask("simulate", *arguments.split())
    assert (result.exit_code, want in result.stderr) == (2, True)
