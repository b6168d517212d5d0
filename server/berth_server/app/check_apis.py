"""The checks of `berth-server doctor` on the API: whether the cluster serves each resource, and Berth has each right.

`kinds.followed` has the resources that the server would list and watch, by kind. A *limitation* is a phrase that says
what Berth cannot do without a resource or a right. With a limitation, the lack is only a warning.
"""

from collections.abc import AsyncIterator, Iterable
from dataclasses import replace
from typing import Final

from berth.cli.doctor.findings import Finding, State
from berth.manifests.gangs import LABEL, MIN_COUNT
from berth_server.config.file import Config
from berth_server.config.groups import OFF, VERSIONS
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import API_GROUP
from berth_server.kube.checkup import Checkup, NeededRight
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.discovery import older_api, serves
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.reports import LIMITATIONS

_NO_WORKLOAD_API: Final = Finding(
    "gangs",
    State.OK,
    "the Workload API is off: without the gate GenericWorkload, the API server drops spec.schedulingGroup of Pods",
    f"Such Pods are bound one by one. Declare gangs with the label {LABEL} and the annotation {MIN_COUNT}.",
)


class ApiChecks:
    """Queries the API server. Call `check_resources` first: the other methods use what it has found."""

    def __init__(self, kinds: Kinds, connection: Connection, checkup: Checkup) -> None:
        self._kinds = kinds
        self._connection = connection
        self._checkup = checkup
        self._unserved: set[Api] = set()

    async def check_resources(self, config: Config) -> AsyncIterator[Finding]:
        """Check which of the watched resources the API server serves."""
        for followed in self._kinds.followed.values():
            # An older cluster may serve the resource only in an earlier API version, such as v1beta1.
            api = followed.served_as(await older_api(self._connection, followed))
            if not await serves(self._connection, api):
                self._unserved.add(followed.api)
            yield _resource_finding(followed, api.version, is_served=followed.api not in self._unserved)

        item_apis = [followed.api for followed in self._kinds.followed.values() if followed.role is Role.ITEM]
        if self._unserved.issuperset(item_apis):
            remedy = "Install kruntimes, or set kinds.pod.mode to read or schedule."
            yield Finding("kinds", State.WARNING, "there is nothing to schedule: Pods are off", remedy)
        if config.pods.mode == "schedule" and not await self._has_workload_api():
            yield _NO_WORKLOAD_API

    async def _has_workload_api(self) -> bool:
        for version in VERSIONS["podGroup"]:
            if version != OFF and await serves(self._connection, Api("PodGroup", API_GROUP, version, "podgroups")):
                return True
        return False

    @property
    def has_runs(self) -> bool:
        """Whether Runs are enabled, and served by the cluster."""
        runs = self._kinds.followed.get("Run")
        return runs is not None and runs.api not in self._unserved

    async def check_rights(self, rights: Iterable[NeededRight]) -> AsyncIterator[Finding]:
        """Ask the API server about each right. A resource's `list` must come before its `watch`."""
        denied_lists: set[Api] = set()
        for right in rights:
            if await self._checkup.may(right):
                yield Finding("rights", State.OK, f"may {_describe_right(right)}")
                continue
            if right.verb == "list":
                denied_lists.add(right.api)
            limitation = await self._limitation_without(right, is_list_denied=right.api in denied_lists)
            yield _missing_right_finding(right, limitation, is_served=right.api not in self._unserved)

    async def _limitation_without(self, right: NeededRight, *, is_list_denied: bool) -> str | None:
        """Return the limitation with which Berth works without the right, or None if the right is required."""
        # Another verb may do instead: Berth can renew its Lease with `patch` in place of `update`.
        if right.fallback and await self._checkup.may(replace(right, verb=right.fallback)):
            return f"Berth uses {right.fallback}, which no built-in FlowSchema prioritizes"

        # A write that prepares a bind, such as one to a claim, has a limitation of its own.
        followed = self._kinds.followed.get(right.api.name)
        if followed is not None and (right.verb, right.subresource) in followed.writes:
            return followed.write_limitation or None

        if is_list_denied:
            return self._limitation_without_resource(right.api)

        # All other rights count as required, such as those to bind or to read the Lease. So does `watch` on an optional
        # resource that Berth may list, because the listed objects would go stale.
        return None

    def _limitation_without_resource(self, api: Api) -> str | None:
        """Return the limitation with which Berth works if it may not list the resource, or None if that is required."""
        followed = self._kinds.followed.get(api.name)
        if followed is None:
            return LIMITATIONS[api.name]  # a resource that is read on demand, such as Events
        return followed.limitation if followed.optional else None


def _resource_finding(followed: Followed, version: str, *, is_served: bool) -> Finding:
    """Return the finding for one watched resource. `version` is the API version that Berth would use."""
    title = f"{followed.api.resource} {version}"
    if _is_too_old(followed, version):
        problem = f"only {title} is served, so {followed.limitation}"
        return Finding("served", State.WARNING, problem, f"Upgrade Kubernetes until it serves {followed.api.version}.")
    if is_served:
        return Finding("served", State.OK, f"{title} is served")

    if followed.role is Role.GROUP:
        remedy = "Enable that API in kube-apiserver, or set `groups` in the configuration to a version that is served."
        return Finding("served", State.WARNING, f"{title} is not served: members of groups wait", remedy)
    if followed.addon:  # an API that a cluster may lack
        return Finding("add-on", State.OK, f"{title} is not served: it counts as empty until it is installed")
    return Finding("served", State.FAILED, f"{title} is not served", _remedy_for_required_api(followed.api))


def _remedy_for_required_api(api: Api) -> str:
    """Guess the cause: every cluster has the core API, and the API that is most likely missing is kruntimes'."""
    is_core_api = api.group == ""
    if is_core_api:
        return "Check the server's URL."
    return "Install kruntimes, or set kinds.run.mode to auto."


def _is_too_old(followed: Followed, version: str) -> bool:
    """Whether Berth cannot use the API version. It never writes in an older version, and can read only some."""
    if version == followed.api.version:
        return False
    return bool(followed.writes) or not followed.reads(version)


def _missing_right_finding(right: NeededRight, limitation: str | None, *, is_served: bool) -> Finding:
    problem = f"may not {_describe_right(right)}"
    remedy = f"Add verb {right.verb} on resource {right.resource} of apiGroup {_api_group(right)} to Berth's role."
    if not is_served:
        return Finding("rights", State.WARNING, f"{problem}, which is needed once that API is served", remedy)
    if limitation is None:  # the right is required
        return Finding("rights", State.FAILED, problem, remedy)
    return Finding("rights", State.WARNING, f"{problem}, so {limitation}", remedy)


def _describe_right(right: NeededRight) -> str:
    where = f"in namespace {right.namespace}" if right.namespace else "everywhere"
    return f"{right.verb} {right.resource} of {_api_group(right)} {where}"


def _api_group(right: NeededRight) -> str:
    """Return the API group as an RBAC rule spells it. The core group is a pair of quotes."""
    return right.api.group or '""'
