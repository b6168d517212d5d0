"""According to the oracle, the quickstart cluster behaves as its comments describe."""

import re
from datetime import UTC, datetime

import pytest

from berth_server.kube.memory.manifests import LoadedCluster, load_cluster
from testkit.builders import SCHEME
from testkit.files.loading import whole
from testkit.paths import QUICKSTART
from testkit.quickstart import Outcome

WANT_PLACED = {
    "data/feature-reader-1": "python-4",
    "data/feature-reader-2": "python-4",
    "data/feature-reader-3": "python-4",
    "data/notebook-alice": "python-2",
    "data/infer-batch": "gpu-3",
}
WANT_WAITING = {
    "data/ci-lint-style": "InsufficientCapacity",
    "data/aggregate-decade": "InsufficientCapacity",
    "data/big-task": "InsufficientCapacity",
    "data/transcode-intro": "ResourceNotAdvertised",
    "data/cache-warmer": "UnsatisfiedRunAffinity",
    "data/notebook-bob": "WorkspaceLost",
    "data/notebook-dave": "WorkspaceMismatch",
    "data/finetune-large": "InsufficientCapacity",
    "data/pretrain-giant": "InsufficientCapacity",
    "web/bundle-assets": "InsufficientCapacity",
    "web/cdn-warmer": "UnsatisfiedRunAffinity",
    "web/resize-images": "NoRuntimePods",
}
"""The leading rejection reason of each unschedulable Run."""
WANT_INELIGIBLE = {
    "data/import-flaky": "RetryDelay",
    "data/changed-my-mind": "Cancelled",
    "data/half-a-run": "InvalidResources",
    "data/in-nothing": "InvalidAffinity",
    "data/new-operator": "UnsupportedField",
    **{f"lab/solver-{number}": "MemberOfGroup" for number in range(1, 5)},
}


@pytest.fixture(scope="module")
def cluster() -> LoadedCluster:
    """The example as the server loads it."""
    return whole(load_cluster(str(QUICKSTART), SCHEME))


@pytest.fixture(scope="module")
def outcome(cluster: LoadedCluster) -> Outcome:
    return Outcome(cluster)


def test_its_clock_stands_where_it_says(cluster: LoadedCluster) -> None:
    """The clock is stopped at the newest heartbeat, regardless of today's date."""
    assert cluster.as_of == datetime(2026, 1, 1, tzinfo=UTC)
    assert cluster.as_of_origin == "the last heartbeat of Pod data/python-3"


def test_pods_are_named_by_their_uids(outcome: Outcome) -> None:
    """Every Pod UID reference resolves, except in the one workspace whose Pod is deliberately missing."""
    uids = {raw["metadata"]["uid"] for raw in outcome.of("Pod")}
    assigned = {
        raw["status"]["assignedPodUID"] for raw in outcome.of("Run") if "assignedPodUID" in raw.get("status", {})
    }
    bound = {raw["status"].get("boundPodUID") for raw in outcome.of("PersistentWorkspace")} - {None}
    assert assigned <= uids
    assert bound - uids == {"data-python-9"}


def test_what_waits_waits_for_the_reason_in_its_comment(outcome: Outcome) -> None:
    # The first word with a capital letter: "0/8 runtime pods: 6 InsufficientCapacity, 1 StaleHeartbeat".
    leading = {key: re.findall(r"[A-Z]\w+", message)[0] for key, message in outcome.messages.items()}
    assert leading == WANT_WAITING


def test_what_takes_no_part_takes_none_for_the_reason_in_its_comment(outcome: Outcome) -> None:
    """Assigned and terminal Runs are left out of the comparison."""
    others = {
        key: why for key, why in outcome.eligibility.items() if why not in {"Eligible", "AlreadyAssigned", "Terminal"}
    }
    assert others == WANT_INELIGIBLE


def test_what_is_drawn_to_a_pod_goes_there(outcome: Outcome) -> None:
    """Covers Runs constrained by affinity, by a workspace, or by capacity."""
    assert {key: outcome.placed[key] for key in WANT_PLACED} == WANT_PLACED


def test_a_cohort_is_together_and_replicas_are_apart(outcome: Outcome) -> None:
    """All of the cohort are placed on one Pod; no two replicas are; preferences are met."""
    replicas = {outcome.placed[f"data/replica-{index}"] for index in range(1, 5)}
    assert len({outcome.placed[f"data/sweep-{index}"] for index in range(1, 4)}) == 1
    assert len(replicas) == 4
    assert outcome.placed["data/scorer-near"] in replicas
    assert outcome.placed["data/scorer-alone"] not in replicas


def test_each_odd_pod_rejects_for_the_reason_in_its_comment(outcome: Outcome) -> None:
    """Covers Pods that are drained, stale, not ready, excluded by anti-affinity, or ruled out by a workspace."""
    plain = outcome.rejections["data/etl-orders"]
    assert {pod: reason for pod, (_, reason) in plain.items()} == {
        "python-7": "InsufficientCapacity",
        "python-8": "StaleHeartbeat",
    }
    assert outcome.rejections["data/train-vision-1"]["gpu-4"][1] == "RuntimePodNotReady"
    assert outcome.rejections["data/ingest-follower"]["python-5"][1] == "ExistingRunAntiAffinity"
    assert outcome.rejections["data/notebook-alice"]["python-1"][1] == "WorkspacePinned"


def test_it_is_as_large_as_the_readme_says(outcome: Outcome) -> None:
    text = (QUICKSTART.parent / "README.md").read_text(encoding="utf-8")
    runtime_pods = [pod for pod in outcome.of("Pod") if "runtime" in pod["metadata"].get("labels", {})]
    others = len(outcome.of("Pod")) - len(runtime_pods)
    assert f"{len(runtime_pods)} Runtime Pods and {len(outcome.of('Run'))} Runs" in text
    assert f"{len(outcome.of('Node'))} Nodes and {others} Pods" in text
