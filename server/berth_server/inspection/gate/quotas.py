"""Counts the objects that an upgrade creates against the quotas on objects, such as `services` or `count/jobs.batch`.

A dry run stores nothing, so two new Services each pass a quota that has room for one. And no dry run is made of Helm's
own Secret, or of the revision that a controller stores for a new template. Pods and claims are left to the forecast.

A quota's status follows a deletion or a new limit only a moment later, and Helm does not retry. So a result that
depends on such a change is a doubt.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from berth.application.helm_objects import TriedObject, comparable_template
from berth.application.values import JSON, api_group, get, mapping, sequence, text
from berth_server.inspection.gate import messages
from berth_server.inspection.gate.pod_requests import owned_by
from berth_server.kinds.pod.model.revisions import RESTARTED
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects.quantity import whole_units

RESOURCE_QUOTA: Final = {"apiVersion": "v1", "kind": "ResourceQuota"}
_LEFT_TO_FORECAST: Final = ("Pod", "PersistentVolumeClaim", "ResourceClaim")
_WITH_SHORT_NAME: Final = ("configmaps", "replicationcontrollers", "resourcequotas", "secrets", "services")
"""A quota can limit these resources without the prefix `count/` too."""
_REVISION_KINDS: Final = {
    "Deployment": "ReplicaSet",
    "StatefulSet": "ControllerRevision",
    "DaemonSet": "ControllerRevision",
}


class _Limit(NamedTuple):
    """One entry of a quota's `spec.hard`. An amount is None if the quota has no such entry at that time."""

    quota: str
    today: int | None
    upgraded: int | None
    used: int | None


class ObjectQuotas:
    """Adds up the objects of one upgrade, in Helm's order. Its methods raise KubeError."""

    def __init__(self, client: DryRunClient, release_namespace: str) -> None:
        self._client = client
        self._release_namespace = release_namespace
        # Each of these is by namespace.
        self._added: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._freed: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._changed_quotas: defaultdict[str, dict[str, JSON]] = defaultdict(dict)
        self._unlisted: set[str] = set()

    async def check_helm_secret(self, secret: TriedObject, *, may_prune: bool) -> TriedObject:
        """Count the Secret of the new revision. With `may_prune`, Helm may first delete that of an old revision."""
        if may_prune:
            self._freed[self._release_namespace] += await self._usage_of(secret.body, self._release_namespace)
        return await self._check_object(secret)

    async def check(self, objects: Sequence[TriedObject]) -> list[TriedObject]:
        """Return the objects of the release, with a refusal or a doubt for each that exceeds a quota."""
        results = list(objects)
        # Helm deletes the dropped objects before it runs the last hooks.
        for index in sorted(range(len(objects)), key=lambda index: objects[index].events == ["post-upgrade"]):
            results[index] = await self._check_object(objects[index])
        # A controller retries, so it meets the quotas as the whole upgrade leaves them.
        return [await self._check_revision(tried) for tried in results]

    async def _check_object(self, tried: TriedObject) -> TriedObject:
        namespace = tried.namespace or self._release_namespace
        is_refused_otherwise = tried.refusal and not messages.exceeded_quota(tried.refusal)
        if tried.is_unchanged or is_refused_otherwise:
            return tried

        before = await self._usage_of(tried.live, namespace)
        after = Counter[str]() if tried.is_dropped else await self._usage_of(tried.body, namespace)
        checked = await self._charge(tried, tried.body, after - before)

        self._freed[namespace] += before - after
        if "hook-succeeded" in text(tried.body, "metadata", "annotations", "helm.sh/hook-delete-policy"):
            self._freed[namespace] += after
        if tried.body["kind"] == "ResourceQuota":
            name = text(tried.body, "metadata", "name")
            self._changed_quotas[namespace][name] = {} if tried.is_dropped else tried.body
        if tried.is_dropped:  # its revisions go with it
            for revision in await self._limited_revisions(tried) or ():
                self._freed[namespace] += await self._usage_of(revision, namespace)
        return checked

    async def _check_revision(self, workload: TriedObject) -> TriedObject:
        """Count the ReplicaSet or ControllerRevision of a new template. A rollback uses an old one again."""
        if workload.refusal or workload.is_dropped or get(workload.body, "spec", "paused"):
            return workload
        revisions = await self._limited_revisions(workload)
        if revisions is None:
            return workload
        # The result of a dry run has this annotation only if the chart changes it.
        is_restarted = RESTARTED in mapping(workload.body, "spec", "template", "metadata", "annotations")
        if not is_restarted and _template_in(workload.body) in map(_template_in, revisions):
            return workload
        revision = _revision_of(workload)
        usage = await self._usage_of(revision, workload.namespace or self._release_namespace)
        return await self._charge(workload, revision, usage)

    async def _limited_revisions(self, workload: TriedObject) -> list[JSON] | None:
        """Return the workload's stored revisions, or None if no quota limits such objects."""
        if api_group(workload.body) != "apps" or workload.body["kind"] not in _REVISION_KINDS:
            return None
        namespace = workload.namespace or self._release_namespace
        revision = _revision_of(workload)
        if not await self._limits_on(f"count/{revision['kind'].lower()}s.apps", namespace):
            return None
        listed = await self._client.list_like(revision, namespace)
        if listed is None:  # then only the present template is known
            return [workload.live] if workload.live else []
        return owned_by(workload.live, listed)

    async def _charge(self, tried: TriedObject, created: JSON, usage: Counter[str]) -> TriedObject:
        """Add the usage of `created`, which is the tried object or its revision, and report an exceeded limit."""
        namespace = tried.namespace or self._release_namespace
        if not usage or namespace in self._unlisted:
            return tried
        if await self._client.list_like(RESOURCE_QUOTA, namespace) is None:
            self._unlisted.add(namespace)
            return tried.with_doubt(f"to count it, allow this account to list resourcequotas in namespace {namespace}")

        self._added[namespace] += usage
        checked = tried
        for resource in usage:
            for limit in await self._limits_on(resource, namespace):
                checked = await self._compare(checked, created, resource, limit)
        return checked

    async def _compare(self, tried: TriedObject, created: JSON, resource: str, limit: _Limit) -> TriedObject:
        namespace = tried.namespace or self._release_namespace
        used = await self._count_existing(created, resource, namespace) if limit.used is None else limit.used
        if used is None:
            return tried.with_doubt(f"ResourceQuota {limit.quota} limits {resource}, which this account may not list")

        needed = used + self._added[namespace][resource]
        amounts = (limit.today, limit.upgraded)
        is_revision = created is not tried.body
        deciding = [limit.upgraded] if is_revision else amounts
        exceeded = [amount for amount in deciding if amount is not None and needed > amount]
        if not exceeded:
            return tried

        subject = f"its new {created['kind']}" if is_revision else "it"
        numbers = f"{resource}: the upgrade needs {needed}, and the limit is {min(exceeded)}"
        least_needed = needed - self._freed[namespace][resource]
        if all(amount is not None and least_needed > amount for amount in amounts):
            return replace(tried, refusal=f"ResourceQuota {limit.quota} refuses {subject}: {numbers}; raise the quota")
        if messages.exceeded_quota(tried.refusal) == limit.quota:  # the dry run knew nothing of the other changes
            tried = replace(tried, refusal="")
        return tried.with_doubt(f"ResourceQuota {limit.quota} may refuse {subject}: {numbers}; raise the quota first")

    async def _limits_on(self, resource: str, namespace: str) -> list[_Limit]:
        listed = await self._client.list_like(RESOURCE_QUOTA, namespace) or []
        live_quotas = {text(quota, "metadata", "name"): quota for quota in listed}
        limits = []
        for name, quota in (live_quotas | self._changed_quotas[namespace]).items():
            live = live_quotas.get(name, {})
            used = whole_units(text(live, "status", "used", resource))
            limit = _Limit(name, _hard_limit(live, resource), _hard_limit(quota, resource), used)
            if limit.today is not None or limit.upgraded is not None:
                limits.append(limit)
        return limits

    async def _count_existing(self, example: JSON, resource: str, namespace: str) -> int | None:
        """Return the usage for a limit that has no status yet, or None without the right to list the objects."""
        existing = await self._client.list_like(example, namespace, only_metadata=example["kind"] != "Service")
        if existing is None:
            return None
        usages = [await self._usage_of(body, namespace) for body in existing]
        return sum(usage[resource] for usage in usages)

    async def _usage_of(self, body: JSON, namespace: str) -> Counter[str]:
        """Return what an object counts, by the names in a quota's `spec.hard`."""
        if not body or body["kind"] in (*_LEFT_TO_FORECAST, "Namespace"):
            return Counter()
        path = await self._client.path_of(body, namespace)
        if "/namespaces/" not in path:
            return Counter()

        *_, plural, _name = path.split("/")
        resource = f"{plural}.{api_group(body)}".removesuffix(".")
        usage = Counter([f"count/{resource}"])
        if resource in _WITH_SHORT_NAME:
            usage[resource] = 1
        if resource == "services":
            usage["services.loadbalancers"] = int(text(body, "spec", "type") == "LoadBalancer")
            usage["services.nodeports"] = _count_node_ports(mapping(body, "spec"))
        return usage


def _count_node_ports(service_spec: JSON) -> int:
    if service_spec.get("type") not in ("NodePort", "LoadBalancer"):
        return 0
    ports = sequence(service_spec, "ports")
    if service_spec.get("allocateLoadBalancerNodePorts") is False:
        return sum(1 for port in ports if get(port, "nodePort"))
    return len(ports)


def _hard_limit(quota: JSON, resource: str) -> int | None:
    if get(quota, "spec", "scopes") or get(quota, "spec", "scopeSelector"):  # a scope matches only Pods and claims
        return None
    return whole_units(str(get(quota, "spec", "hard", resource)))


def _revision_of(workload: TriedObject) -> JSON:
    return {"apiVersion": "apps/v1", "kind": _REVISION_KINDS[workload.body["kind"]], "metadata": {}}


def _template_in(body: JSON) -> tuple[JSON, ...]:
    """Return the Pod template of a workload or of a revision, without what the controller adds to a revision."""
    spec = mapping(body, "data", "spec") or mapping(body, "spec")
    template = comparable_template({"kind": "ReplicaSet", "spec": spec})
    labels = mapping(template, "metadata", "labels") | {"pod-template-hash": ""}
    return labels, mapping(template, "metadata", "annotations"), mapping(template, "spec")
