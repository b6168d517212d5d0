"""The RBAC rights that a server needs with the given settings.

docs/reference/permissions.md lists the same rights, and a test compares the two.
"""

from collections.abc import Iterator

from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.kube.checkup import NeededRight
from berth_server.kube.election.lease import LEASES
from berth_server.kube.reviews import ACCESS_REVIEWS, TOKEN_REVIEWS
from berth_server.kube.scheme import EVENTS
from berth_server.objects.followed import Role
from berth_server.objects.reports import CORE_EVENTS, CRON_JOBS, DEPLOYMENTS, KUEUE_WORKLOADS


def needed_rights(settings: Settings, config: Config, kinds: Kinds, lease_namespace: str) -> Iterator[NeededRight]:
    """Yield every right that is used, in the order of docs/reference/permissions.md."""
    is_scheduler = settings.role == "scheduler"
    # The watched resources. A scheduler also reads single items, to learn the outcome of a write.
    for followed in kinds.followed.values():
        verbs = ("get", "list", "watch") if followed.role is Role.ITEM and is_scheduler else ("list", "watch")
        yield from (NeededRight(verb, followed.api) for verb in verbs)
    # These resources are not watched. They are listed on demand, to explain why a Pod waits.
    if "Pod" in kinds:
        yield from (NeededRight("list", api) for api in (CORE_EVENTS, KUEUE_WORKLOADS, DEPLOYMENTS, CRON_JOBS))
    if is_scheduler:
        yield from _writes(settings, config, kinds)
    if settings.leader_elect:
        for verb in ("get", "create", "update") if is_scheduler else ("get",):
            # RBAC cannot restrict `create` with resourceNames.
            name = "" if verb == "create" else settings.lease_name
            # Without the right to update the Lease, Berth patches it.
            fallback = "patch" if verb == "update" else ""
            yield NeededRight(verb, LEASES, namespace=lease_namespace, name=name, fallback=fallback)
    if settings.reviews_callers:  # the API server authenticates and authorizes Berth's callers
        yield NeededRight("create", TOKEN_REVIEWS)
        yield NeededRight("create", ACCESS_REVIEWS)


def _writes(settings: Settings, config: Config, kinds: Kinds) -> Iterator[NeededRight]:
    """Yield the rights that a scheduler needs, and a reader does not."""
    if "Run" in kinds:
        yield NeededRight("patch", kinds.followed["Run"].api, "status")
    if config.pods.mode == "schedule" or settings.extender_listen is not None:
        yield NeededRight("patch", kinds.followed["Pod"].api, "status")
        yield NeededRight("create", kinds.followed["Pod"].api, "binding")
    if config.pods.mode == "schedule":
        if config.preemption.enabled:
            yield NeededRight("delete", kinds.followed["Pod"].api)
            if config.preemption.taint_nodes:
                yield NeededRight("patch", kinds.followed["Node"].api)
        # The writes that prepare a bind, such as those to a Pod's claims.
        for resource in kinds.followed.values():
            yield from (NeededRight(verb, resource.api, subresource) for verb, subresource in resource.writes)
    for followed in kinds.followed.values():
        if followed.role is Role.GROUP:
            yield NeededRight("patch", followed.api, "status")
    if settings.events:
        yield from (NeededRight(verb, EVENTS) for verb in ("create", "patch"))
