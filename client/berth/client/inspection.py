"""The methods of `berth.Client` for InspectionService: explanations, simulations, lists, decisions and dumps.

None of these calls changes the cluster. The methods build requests, and `transport` sends them.
"""

from collections.abc import AsyncGenerator, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from berth import whatif
from berth.client.transport import Transport, read_options
from berth.durations import DurationLike
from berth.items import ItemLike, to_item
from berth.manifests.models import Model
from berth.v1 import history_pb2 as history_pb
from berth.v1 import inspection_service_pb2 as inspection_pb
from berth.v1 import preemption_pb2 as preemption_pb
from berth.v1 import simulation_pb2 as simulation_pb
from berth.v1.group_service_pb2 import PlanGroupRequest

Manifests = Iterable[Mapping[str, Any] | Model | None]


class InspectionCalls(Transport):
    """One method for each RPC of InspectionService."""

    async def explain(
        self,
        item: ItemLike,
        *,
        matrix_rows: int = 0,
        profile: str = "",
        max_view_age: DurationLike | None = None,
        any_replica: bool = False,
    ) -> inspection_pb.ExplainResponse:
        """Explain the scheduling status of an item or manifest: the main reason, queue position and suggested fixes.

        The response includes a dry run of `plan`; read it with `berth.outcome(answer.plan)`. `matrix_rows` adds each
        plugin's result for that many candidates.
        """
        request = inspection_pb.ExplainRequest(
            item=to_item(item),
            read=read_options(profile, max_view_age, any_replica=any_replica),
            matrix_rows=matrix_rows,
        )
        return await self._call(lambda stubs: stubs.inspection.Explain, request)

    async def explain_pending(
        self,
        *,
        namespace: str = "",
        label_selector: str = "",
        workload: str = "",
        max_names: int = 0,
        profile: str = "",
        max_view_age: DurationLike | None = None,
        any_replica: bool = False,
    ) -> inspection_pb.ExplainPendingResponse:
        """Group the Pending Pods and Runs of every scheduler by cause, with one explained example of each cause.

        An empty `namespace` selects all. `workload`, such as "Deployment/web", selects the Pods of one workload.
        """
        request = inspection_pb.ExplainPendingRequest(
            namespace=namespace,
            label_selector=label_selector,
            workload=workload,
            max_names=max_names,
            read=read_options(profile, max_view_age, any_replica=any_replica),
        )
        return await self._call(lambda stubs: stubs.inspection.ExplainPending, request)

    async def simulate(
        self,
        *steps: whatif.StepLike | Manifests,
        changes: Sequence[simulation_pb.ClusterChange] = (),
        objects: Sequence[Mapping[str, Any] | Model] = (),
        copies: int | Literal["max"] | None = None,
        preempt: bool = False,
        remedies: bool = False,
        update: bool = False,
        only_existing: bool = False,
        ignore_pending: bool = False,
        profile: str = "",
        max_view_age: DurationLike | None = None,
        any_replica: bool = False,
    ) -> simulation_pb.SimulateResponse:
        """Place items and groups one after another on a copy of the cluster. Changes nothing.

        Args:
            steps: What to place, in order. `berth.whatif` builds a step that places several copies of an item or group.
                A list of manifests is read with `berth.application`, which needs PyYAML. Warnings about those manifests
                are added to the caveats of their results.
            changes: Changes that are applied to the copy of the cluster first. `berth.whatif` builds them.
            objects: Manifests that affect placement, such as claims and classes.
            copies: How often to repeat all steps. "max" repeats them for as long as they fit.
            preempt: Let a copy that does not fit evict items of lower priority.
            remedies: Report why Pods do not fit, and changes with which all of them would.
            update: Let a workload that already exists replace its Pods by its update strategy.
            only_existing: With `update`, evict only if `preempt` is set, and treat suspended workloads as resumed.
            ignore_pending: With `remedies`, make no room for the Runs that already wait.
        """
        expanded = _ExpandedSteps()
        for entry in steps:
            expanded.add(entry)

        request = simulation_pb.SimulateRequest(
            steps=expanded.steps,
            changes=changes,
            copies=0 if copies == "max" else (copies or 0),  # 0 leaves the field unset
            fill_copies=copies == "max",
            preempt=preempt,
            remedies=remedies,
            update=update,
            only_existing=only_existing,
            ignore_pending=ignore_pending,
            objects=[to_item(item).manifest for item in (*objects, *expanded.objects)],
            read=read_options(profile, max_view_age, any_replica=any_replica),
        )
        response: simulation_pb.SimulateResponse = await self._call(lambda stubs: stubs.inspection.Simulate, request)

        for result, step_caveats in zip(response.results, expanded.caveats_by_step, strict=False):
            result.caveats.extend(step_caveats)
        return response

    async def preview_preemption(
        self,
        what: ItemLike | PlanGroupRequest,
        *,
        profile: str = "",
        max_view_age: DurationLike | None = None,
        any_replica: bool = False,
    ) -> preemption_pb.PreviewPreemptionResponse:
        """Return which Pods of lower priority would be evicted so that an item or a group fits. Changes nothing.

        `what` is an item or manifest, or the result of `berth.pod_group`, `berth.composite_pod_group` or
        `berth.inline_group`. A member of a group selects its whole tree. `victims` omits the namespaces in which
        the caller may not list items, but `victim_count` counts every victim.
        """
        # A step has the same fields for an item or a group as this request, so copy the one that is set.
        step = whatif.step(what)
        field_name = step.WhichOneof("what") or "item"
        request = preemption_pb.PreviewPreemptionRequest(
            **{field_name: getattr(step, field_name)}, read=read_options(profile, max_view_age, any_replica=any_replica)
        )
        return await self._call(lambda stubs: stubs.inspection.PreviewPreemption, request)

    async def list_runs(
        self,
        *,
        namespace: str = "",
        phases: Sequence[str] = (),
        names: Sequence[str] = (),
        label_selector: str = "",
        candidate: str = "",
        page_size: int = 0,
        page_token: str = "",
        runtime: str = "",
    ) -> inspection_pb.ListRunsResponse:
        """List one page of Runs. An empty `namespace`, `runtime`, `phases`, `names` or `candidate` selects all."""
        request = inspection_pb.ListRunsRequest(
            namespace=namespace,
            runtime=runtime,
            phases=phases,
            names=names,
            label_selector=label_selector,
            candidate=candidate,
            page_size=page_size,
            page_token=page_token,
        )
        return await self._call(lambda stubs: stubs.inspection.ListRuns, request)

    async def list_pods(
        self,
        *,
        namespace: str = "",
        phases: Sequence[str] = (),
        names: Sequence[str] = (),
        label_selector: str = "",
        candidate: str = "",
        page_size: int = 0,
        page_token: str = "",
        group: str = "",
    ) -> inspection_pb.ListPodsResponse:
        """List one page of Pods. An empty `namespace`, `phases`, `names`, `candidate` or `group` selects all."""
        request = inspection_pb.ListPodsRequest(
            namespace=namespace,
            group=group,
            phases=phases,
            names=names,
            label_selector=label_selector,
            candidate=candidate,
            page_size=page_size,
            page_token=page_token,
        )
        return await self._call(lambda stubs: stubs.inspection.ListPods, request)

    async def list_groups(
        self,
        *,
        namespace: str = "",
        names: Sequence[str] = (),
        label_selector: str = "",
        page_size: int = 0,
        page_token: str = "",
    ) -> inspection_pb.ListGroupsResponse:
        """List one page of PodGroups and CompositePodGroups. An empty `namespace` or `names` selects all."""
        request = inspection_pb.ListGroupsRequest(
            namespace=namespace, names=names, label_selector=label_selector, page_size=page_size, page_token=page_token
        )
        return await self._call(lambda stubs: stubs.inspection.ListGroups, request)

    async def list_candidates(
        self,
        *,
        namespace: str = "",
        runtime: str = "",
        kind: str = "",
        names: Sequence[str] = (),
        label_selector: str = "",
        page_size: int = 0,
        page_token: str = "",
        include_labels: bool = False,
    ) -> inspection_pb.ListCandidatesResponse:
        """List one page of Runtime Pods, or of Nodes if `kind` is "Pod", with their capacity and use.

        An empty `namespace`, `runtime` or `names` selects all.
        """
        request = inspection_pb.ListCandidatesRequest(
            namespace=namespace,
            runtime=runtime,
            kind=kind,
            names=names,
            label_selector=label_selector,
            page_size=page_size,
            page_token=page_token,
            include_labels=include_labels,
        )
        return await self._call(lambda stubs: stubs.inspection.ListCandidates, request)

    async def list_runtimes(
        self,
        *,
        namespace: str = "",
        names: Sequence[str] = (),
        page_size: int = 0,
        page_token: str = "",
        include_pods: bool = False,
    ) -> inspection_pb.ListRuntimesResponse:
        """List one page of the Runtimes, with their capacity, use and waiting Runs. An empty filter selects all."""
        request = inspection_pb.ListRuntimesRequest(
            namespace=namespace, names=names, page_size=page_size, page_token=page_token, include_pods=include_pods
        )
        return await self._call(lambda stubs: stubs.inspection.ListRuntimes, request)

    async def list_reservations(
        self, *, namespace: str = "", label_selector: str = "", page_size: int = 0, page_token: str = ""
    ) -> inspection_pb.ListReservationsResponse:
        """List one page of the reservations, oldest first. A reservation is listed until Berth has seen its bind."""
        request = inspection_pb.ListReservationsRequest(
            namespace=namespace, label_selector=label_selector, page_size=page_size, page_token=page_token
        )
        return await self._call(lambda stubs: stubs.inspection.ListReservations, request)

    async def list_pending(
        self,
        *,
        namespace: str = "",
        label_selector: str = "",
        page_size: int = 0,
        page_token: str = "",
        include_unqueued: bool = False,
    ) -> inspection_pb.ListPendingResponse:
        """List one page of the scheduling queue, next entry first.

        `include_unqueued` appends the other unassigned Pods and Runs, such as those of other schedulers.
        """
        request = inspection_pb.ListPendingRequest(
            namespace=namespace,
            label_selector=label_selector,
            page_size=page_size,
            page_token=page_token,
            include_unqueued=include_unqueued,
        )
        return await self._call(lambda stubs: stubs.inspection.ListPending, request)

    async def server_info(self) -> inspection_pb.GetServerInfoResponse:
        """Return the server's version, role, profiles and object counts, and how old its cluster state is."""
        return await self._call(lambda stubs: stubs.inspection.GetServerInfo, inspection_pb.GetServerInfoRequest())

    def watch_decisions(
        self, *, since_id: str = "", namespace: str = "", once: bool = False
    ) -> AsyncGenerator[history_pb.WatchDecisionsResponse, None]:
        """Yield events with the decisions after `since_id`, or with all retained decisions if it is empty.

        Other events are heartbeats, or report that decisions were missed. With `once` the stream ends after the
        decisions that exist now. After an error, call again with the last `resume_id`.
        """
        request = history_pb.WatchDecisionsRequest(since_id=since_id, namespace=namespace, once=once)
        return self._stream(lambda stubs: stubs.inspection.WatchDecisions, request)

    def dump(self, *, redact: bool = True) -> AsyncGenerator[history_pb.DumpResponse, None]:
        """Yield a dump of the server's state. Concatenate the `chunk` fields to get the file for `berth replay`."""
        return self._stream(lambda stubs: stubs.inspection.Dump, history_pb.DumpRequest(unredacted=not redact))


@dataclass(slots=True)
class _ExpandedSteps:
    """The arguments of `simulate`, with each list of manifests turned into steps and objects."""

    steps: list[simulation_pb.SimulationStep] = field(default_factory=list)
    caveats_by_step: list[list[str]] = field(default_factory=list)
    """Has one entry for each of `steps`."""
    objects: list[Mapping[str, Any]] = field(default_factory=list)
    """The manifests that are not placed but affect placement, such as claims."""

    def add(self, entry: whatif.StepLike | Manifests) -> None:
        if isinstance(entry, Iterable) and not isinstance(entry, str | Mapping):
            self._add_manifests(entry)
            return
        step = entry if isinstance(entry, simulation_pb.SimulationStep) else whatif.step(entry)
        self.steps.append(step)
        self.caveats_by_step.append([])

    def _add_manifests(self, manifests: Manifests) -> None:
        from berth.application import of_manifests  # noqa: PLC0415 - imports yaml, which is optional

        application = of_manifests(manifests)
        self.steps += application.steps()
        self.objects += application.objects
        for workload in application.workloads:
            for _ in workload.parts:  # each part becomes one step
                self.caveats_by_step.append([*workload.caveats, *application.warnings])
