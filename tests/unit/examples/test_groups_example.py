"""examples/groups.yaml is placed as docs/concepts/groups.md describes."""

from pathlib import Path

from berth_server.api.group_results import GroupOutcome
from berth_server.api.requests import GroupRef, PlanGroupRequest
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.memory.manifests import load_cluster
from berth_server.kube.scheme import Scheme
from testkit.files.loading import whole
from testkit.groups.group_objects import FOLLOWED, stage
from testkit.kinds import pod_kind
from testkit.pods import SCHEDULING

EXAMPLE = Path(__file__).parents[3] / "examples/groups.yaml"


async def test_a_zone_and_its_racks() -> None:
    """The workers do not fit in zone a. In zone b they get the only rack that fits all eight."""
    kinds = Kinds([run_kind(), pod_kind(SCHEDULING)], FOLLOWED)
    harness = await stage(*whole(load_cluster(str(EXAMPLE), Scheme(kinds.followed, kinds.decoder))).objects)
    answer = await harness.service.plan_group(PlanGroupRequest(GroupRef("PodGroup", "default", "training-workers")))
    root = answer.root
    assert root is not None
    assert (root.outcome, root.domain) == (GroupOutcome.FITS, "b")
    assert [(each.value, each.placed, each.blocker) for each in root.domains] == [
        ("a", 6, "training-workers"),
        ("b", 9, ""),
    ]
    assert [(each.group.name, each.domain) for each in root.children] == [
        ("training-driver", "b2"),
        ("training-workers", "b1"),
    ]
