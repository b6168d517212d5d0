"""Tests of the example controller that must pass on both the in-memory API server and a real one.

To run the suite, subclass it with a name that starts with Test and define the fixture `place`.
"""

from dataclasses import dataclass

from msgspec.structs import replace

from berth.workload import CompositePodGroup, ObjectMeta, PodGroup, Workload, write
from berth.workload import gang as gang_policy
from berth.workload.builder import with_counts
from examples.job_controller.client import Client
from examples.job_controller.controller import Controller
from examples.job_controller.groups import Group, create_groups
from testkit.job_controller.documented import WANTED_GROUPS, WORKLOAD
from testkit.job_controller.jobs import gang, job, rack, role, tree


@dataclass(frozen=True)
class Place:
    """An API server client, and an empty namespace for one test."""

    client: Client
    namespace: str


def _as_sent(group: Group) -> Group:
    """A stored group without what an API server sets: its metadata, defaulting and admission."""
    spec = replace(group.spec, disruption_mode=None, priority=None, preemption_policy=None)
    return replace(group, metadata=ObjectMeta(name=group.metadata.name), spec=spec)


async def stored_workload(client: Client, namespace: str) -> Workload:
    """Create the documented Workload."""
    return await client.create(replace(WORKLOAD, metadata=replace(WORKLOAD.metadata, namespace=namespace)))


async def _groups(client: Client, namespace: str) -> list[Group]:
    return [*await client.list(CompositePodGroup, namespace), *await client.list(PodGroup, namespace)]


def _counts(groups: list[Group]) -> list[int | None]:
    return [
        item.spec.scheduling_policy.gang.min_count
        for item in groups
        if isinstance(item, PodGroup) and item.spec.scheduling_policy.gang
    ]


class ControllerContract:
    """Tests that create groups from an existing Workload and from a job."""

    async def test_the_documented_tree_gives_exactly_the_documented_groups(self, place: Place) -> None:
        """The groups are `workload-root`, `workload-workers` and `workload-driver`, in order and with their parents."""
        workload = await stored_workload(place.client, place.namespace)
        groups = await create_groups(place.client, workload, "workload")
        assert [write(_as_sent(group)) for group in groups] == [write(group) for group in WANTED_GROUPS]
        parents = [group.spec.parent_composite_pod_group_name for group in groups]
        assert parents == [None, "workload-root", "workload-root"]
        stored = await _groups(place.client, place.namespace)
        assert sorted(map(repr, stored)) == sorted(map(repr, groups))

    async def test_a_changed_template_reaches_the_next_group_and_no_other(self, place: Place) -> None:
        """A group copies its template, so only a new group gets the new count."""
        workload = await stored_workload(place.client, place.namespace)
        before = await create_groups(place.client, workload, "workload")
        changed = await place.client.replace(with_counts(workload, {"workers": 5}))
        assert await create_groups(place.client, changed, "workload") == before
        following = await create_groups(place.client, changed, "workload-2")
        assert (_counts(before), _counts(following)) == ([8, 1], [5, 1])
        assert len(await _groups(place.client, place.namespace)) == 6

    async def test_the_controller_makes_a_tree_and_follows_its_counts(self, place: Place) -> None:
        """The server accepts the three kinds and the Pods as built, and the updates of the Workload and its group."""
        metadata = {"namespace": place.namespace}
        small, big = (
            tree(role("workers", count, schedulingPolicy=gang(), schedulingConstraints=rack()), role("driver"))
            for count in (2, 3)
        )
        await Controller(place.client).reconcile(job(small, metadata=metadata))
        await Controller(place.client).reconcile(job(big, metadata=metadata))
        assert _counts(await _groups(place.client, place.namespace)) == [3]
        (workload,) = await place.client.list(Workload, place.namespace)
        (root,) = workload.spec.composite_pod_group_templates
        assert [leaf.scheduling_policy.gang for leaf in root.pod_group_templates if leaf.scheduling_policy.gang] == [
            gang_policy(3).gang
        ]
