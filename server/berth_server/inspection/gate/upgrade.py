"""Tries each object of a Helm release as a dry run, with the request that Helm would send.

The result for each object may have a refusal (the upgrade will fail there), a doubt (it may fail), or a note (a dry run
could not validate the object, which also happens in harmless upgrades).

A dry run stores nothing, so a later object does not see an earlier one. For example, a RoleBinding may be refused only
because the release's new Role does not exist yet. Much of this file tells such refusals from real ones.

A `manifest` is an object as the chart renders it, and `live` is that object as the cluster has it now.
"""

from dataclasses import replace
from http import HTTPStatus
from typing import Final, NamedTuple

from berth.application.helm import HelmRelease
from berth.application.helm_objects import HOOK, TriedObject
from berth.application.values import JSON, api_group, get, mapping, put, sequence, text
from berth_server.inspection.gate import messages
from berth_server.kinds.pod.model.revisions import RESTARTED
from berth_server.kube.client.connection import decode_json_response
from berth_server.kube.client.errors import status_of
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient, warnings_of
from berth_server.kube.patches import NullEntryError

_ADMISSION_DEPENDS_ON: Final = {
    "PersistentVolumeClaim": ("ResourceQuota", "LimitRange"),
    "Pod": ("ResourceQuota", "LimitRange", "ServiceAccount", "PriorityClass", "RuntimeClass"),
}
"""For each kind, the kinds that the API server reads to admit a new object."""

INVALID_CODES: Final = (400, 413, 422, 500)
"""The status codes for an invalid object. Server-side apply answers 500 for one that does not match its schema."""
NOT_ADMITTED_CODES: Final = (403, 404, 409)
"""The status codes that depend on the cluster's state, such as a quota, a missing namespace or a taken name."""
_TEMPLATE_ANNOTATIONS: Final = ("spec", "template", "metadata", "annotations")
_DEFAULT_NODE_PORTS: Final = range(30000, 32768)


class _ManifestKey(NamedTuple):
    """Identifies an object across the revisions of a release."""

    api_group: str
    kind: str
    namespace: str
    name: str


class HelmUpgrade:
    """Tries one upgrade. `last` is the revision from which Helm upgrades, or None for an install.

    With `force`, a server-side apply takes over the fields that another manager owns, instead of failing.
    """

    def __init__(self, client: DryRunClient, release: HelmRelease, last: HelmRelease | None, *, force: bool) -> None:
        self._client = client
        self._release = release
        self._force = force
        self._is_install = release.version == 1
        self._earlier_changes = _EarlierChanges()
        last_manifests = last.resources() if last else []
        self._last_manifests = {self._key_of(manifest): manifest for manifest in last_manifests}

    async def run(self) -> list[TriedObject]:
        """Return the result for each object in Helm's order, followed by the objects that Helm deletes."""
        results = []
        for manifest in self._release.in_order():
            tried = doubt_unusual_node_ports(await self._try_object(manifest), manifest)
            results.append(tried)
            if not tried.is_unchanged:
                self._earlier_changes.add(manifest)
        return results + await self._find_deleted_objects()

    async def _try_object(self, manifest: JSON) -> TriedObject:
        path = await self._client.path_of(manifest, self._namespace_of(manifest))
        if not path:
            return self._report_unserved_kind(manifest)
        if not _has_name(path) and _is_hook(manifest) and _deletes_old_hook_first(manifest):
            problem = "Helm first deletes a hook by its name, and this one has only a generateName"
            return TriedObject(manifest, refusal=f"{problem}; give it metadata.name")

        live = await self._client.get(path) if _has_name(path) else {}
        if not live:
            tried = replace(await self._try_create(path, manifest), is_new=True)
        elif _is_hook(manifest):
            tried = await self._try_replacing_hook(path, manifest, live)
        else:
            tried = await self._try_update(path, manifest, live)

        if self._earlier_changes.include_crd_of(manifest):
            return _allow_for_new_crd(tried, manifest, live)
        return replace(tried, live=live)

    def _report_unserved_kind(self, manifest: JSON) -> TriedObject:
        # An install first creates the CRDs in the chart's folder crds/.
        if self._earlier_changes.include_crd_of(manifest) or self._is_install:
            return TriedObject(manifest, why_unvalidated="the CRD is not installed yet")
        return TriedObject(manifest, refusal=f"the cluster has no such kind in {manifest['apiVersion']}")

    # --- New objects and hooks ---

    async def _try_create(self, path: str, manifest: JSON) -> TriedObject:
        response = await self._send_new_object(path, manifest)
        if response.code == HTTPStatus.NOT_FOUND and self._creates_namespace(self._namespace_of(manifest)):
            return await self._validate_in_default_namespace(manifest)
        if response.code in NOT_ADMITTED_CODES and self._earlier_changes.may_lift(response, manifest):
            return TriedObject(manifest, why_unvalidated=describe_temporary_refusal(response, manifest))
        return interpret_response(response, manifest, live={})

    def _creates_namespace(self, name: str) -> bool:
        if self._is_install and name == self._release.namespace:  # with --create-namespace
            return True
        return self._earlier_changes.include("Namespace", name)

    async def _validate_in_default_namespace(self, manifest: JSON) -> TriedObject:
        """Check an object whose namespace is new. Any namespace that exists will do for validation."""
        moved_manifest = put(manifest, ("metadata", "namespace"), "default")
        path = await self._client.path_of(moved_manifest, "default")
        response = await self._send_for_validation(path, moved_manifest)
        note = "the namespace is new, and a dry run in `default` was not admitted"
        return interpret_validation(response, manifest, note_if_not_admitted=note)

    async def _try_replacing_hook(self, path: str, manifest: JSON, old_hook: JSON) -> TriedObject:
        """Try a hook that an earlier revision has left in the cluster. Helm never updates a hook, but creates it."""
        if _deletes_old_hook_first(manifest):
            return await self._validate_hook(path, manifest)

        response = await self._send_new_object(path, manifest)
        tried = interpret_response(response, manifest, old_hook)
        # A server-side apply may succeed although the old hook exists, but a failed Job stays failed.
        if tried.refusal or _has_failed(old_hook):
            fix = "delete it, or add before-hook-creation to its helm.sh/hook-delete-policy"
            return TriedObject(manifest, refusal=f"the hook of an earlier revision still exists; {fix}")
        return tried

    async def _validate_hook(self, path: str, manifest: JSON) -> TriedObject:
        """Check a hook while the old hook, which Helm would delete first, still has its name."""
        response = await self._send_for_validation(path, manifest)
        if response.code == HTTPStatus.FORBIDDEN and not self._earlier_changes.may_lift(response, manifest):
            # A policy or a missing right lasts. But a quota may allow the new hook once the old hook is gone.
            return TriedObject(manifest, doubt=f"while the old hook exists, {describe_refusal(response, manifest)}")
        note = describe_temporary_refusal(response, manifest)
        return interpret_validation(response, manifest, note_if_not_admitted=note)

    async def _send_for_validation(self, path: str, manifest: JSON) -> Response:
        """Send a new object whose name may be taken. The API server validates it before it looks at the name."""
        response = await self._send_new_object(path, manifest)
        if response.code in INVALID_CODES and response.code != HTTPStatus.UNPROCESSABLE_ENTITY:
            return response
        # A server-side apply merges the object with the one that has its name. So it may be the merged object that was
        # accepted, or refused with 422. A create checks the new object alone.
        return await self._client.create(path, manifest)

    async def _send_new_object(self, path: str, manifest: JSON) -> Response:
        if self._release.is_server_side and _has_name(path):  # an apply needs a name
            return await self._client.apply(path, manifest, force=self._force)
        return await self._client.create(path, manifest)

    # --- Updated objects ---

    async def _try_update(self, path: str, manifest: JSON, live: JSON) -> TriedObject:
        if self._release.is_server_side:
            response = await self._client.apply(path, manifest, force=self._force)
            return interpret_response(response, manifest, live)
        return await self._try_patch(path, manifest, live)

    async def _try_patch(self, path: str, manifest: JSON, live: JSON) -> TriedObject:
        # An object that the last revision lacks is compared with itself, so the patch deletes no field.
        last_manifest = self._last_manifests.get(self._key_of(manifest), manifest)
        try:
            response = await self._client.patch(path, last_manifest, manifest, live)
        except NullEntryError as field:
            return TriedObject(manifest, doubt=f"the last revision has a null entry in {field}; Helm's patch may fail")
        tried = interpret_response(response, manifest, live)

        # If the only edit is a misspelled field, the stored object stays the same, and only a warning shows the error.
        is_edited = _without_metadata(last_manifest) != _without_metadata(manifest)
        if is_edited and tried.is_unchanged:
            return add_warnings(tried, response)
        return tried

    # --- Deleted objects ---

    async def _find_deleted_objects(self) -> list[TriedObject]:
        """Return the live objects that Helm deletes, because only the last revision has them."""
        kept_keys = {self._key_of(manifest) for manifest in self._release.resources()}
        dropped_keys = sorted(self._last_manifests.keys() - kept_keys)
        dropped = [self._last_manifests[key] for key in dropped_keys]
        if not self._release.hidden_secrets:
            return await self._look_up_dropped(dropped)

        # With --hide-secret, Helm's output has no Secrets, so all Secrets of the last revision seem to be dropped.
        secrets = [manifest for manifest in dropped if manifest["kind"] == "Secret"]
        others = [manifest for manifest in dropped if manifest["kind"] != "Secret"]
        return [self._placeholder_for_hidden_secrets(len(secrets)), *await self._look_up_dropped(others)]

    async def _look_up_dropped(self, manifests: list[JSON]) -> list[TriedObject]:
        """Return the live object of each manifest, unless it is gone already or asks Helm to keep it."""
        results = []
        for manifest in manifests:
            path = await self._client.path_of(manifest, self._namespace_of(manifest))
            if not path:  # the cluster does not serve this kind
                continue
            live = await self._client.get(path, only_metadata=manifest["kind"] == "Secret")
            if live and _annotation(live, "helm.sh/resource-policy") != "keep":
                live |= {"apiVersion": manifest["apiVersion"], "kind": manifest["kind"]}
                results.append(TriedObject(live, is_dropped=True, live=live))
        return results

    def _placeholder_for_hidden_secrets(self, count_in_last_revision: int) -> TriedObject:
        """Return one result for all hidden Secrets. They count as unchanged, with a doubt if their number differs."""
        body = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "(hidden)"}}
        placeholder = TriedObject(body, is_unchanged=True, why_unvalidated="Helm ran with --hide-secret")
        if self._release.hidden_secrets == count_in_last_revision:
            return placeholder
        return placeholder.with_doubt("the upgrade adds or deletes Secrets; leave out --hide-secret to check them")

    def _namespace_of(self, manifest: JSON) -> str:
        return text(manifest, "metadata", "namespace") or self._release.namespace

    def _key_of(self, manifest: JSON) -> _ManifestKey:
        name = text(manifest, "metadata", "name")
        return _ManifestKey(api_group(manifest), manifest["kind"], self._namespace_of(manifest), name)


class _EarlierChanges:
    """The manifests that Helm would have written by now, but that the API server has not stored."""

    def __init__(self) -> None:
        self._manifests_by_kind: dict[str, list[JSON]] = {}

    def add(self, manifest: JSON) -> None:
        self._manifests_by_kind.setdefault(manifest["kind"], []).append(manifest)

    def may_lift(self, refusal: Response, manifest: JSON) -> bool:
        """Whether one of the manifests can explain the refusal."""
        message = messages.message_of(refusal)
        if messages.is_from_rule(message) or "cannot create resource" in message or "cannot patch resource" in message:
            return False
        if manifest["kind"] in ("RoleBinding", "ClusterRoleBinding"):
            return self.include(text(manifest, "roleRef", "kind"), text(manifest, "roleRef", "name"))
        deciding_kinds = _ADMISSION_DEPENDS_ON.get(manifest["kind"], ())
        return any(kind in self._manifests_by_kind for kind in deciding_kinds)

    def include_crd_of(self, manifest: JSON) -> bool:
        crds = self._manifests_by_kind.get("CustomResourceDefinition", ())
        return any(_is_crd_of(crd, manifest) for crd in crds)

    def include(self, kind: str, name: str) -> bool:
        manifests = self._manifests_by_kind.get(kind, ())
        return any(text(manifest, "metadata", "name") == name for manifest in manifests)


def _allow_for_new_crd(tried: TriedObject, manifest: JSON, live: JSON) -> TriedObject:
    """Soften the result of a dry run that used the present CRD, which Helm will have replaced by then."""
    if tried.refusal:
        return TriedObject(manifest, doubt=f"with its present CRD, {tried.refusal}")
    if tried.doubt:  # the new CRD may know the fields that the present one drops
        return replace(
            tried, body=manifest, is_unchanged=False, live=live, doubt="", why_unvalidated="its CRD changes too"
        )
    return replace(tried, live=live)


def _is_crd_of(crd: JSON, manifest: JSON) -> bool:
    return text(crd, "spec", "group") == api_group(manifest) and text(crd, "spec", "names", "kind") == manifest["kind"]


def _has_name(path: str) -> bool:
    """Whether an object's API path has its name. The path of an object with only a generateName ends in a slash."""
    return not path.endswith("/")


def _is_hook(manifest: JSON) -> bool:
    return bool(_annotation(manifest, HOOK))


def _deletes_old_hook_first(hook: JSON) -> bool:
    """Whether Helm deletes an object of the hook's name before it creates the hook. That is the default."""
    policy = _annotation(hook, "helm.sh/hook-delete-policy")
    return not policy or "before-hook-creation" in policy


def _has_failed(hook: JSON) -> bool:
    return any(text(condition, "type") == "Failed" for condition in sequence(hook, "status", "conditions"))


def _without_metadata(manifest: JSON) -> JSON:
    """Drop the metadata before a comparison: most charts put their version into the labels of every object."""
    return manifest | {"metadata": None}


def _annotation(manifest: JSON, key: str) -> str:
    return text(manifest, "metadata", "annotations", key)


# --- from the API server's response to a result -----------------------------------------------------------------------


def interpret_response(response: Response, manifest: JSON, live: JSON) -> TriedObject:
    """Return the result of a dry run: a refusal, or the object as it would be stored, compared with `live`."""
    if response.code in INVALID_CODES or response.code in NOT_ADMITTED_CODES:
        return TriedObject(manifest, refusal=describe_refusal(response, manifest))

    stored = decode_json_response(response)
    is_unchanged = _has_same_content(stored, live)
    stored.pop("status", None)
    stored["metadata"].pop("managedFields", None)
    _remove_old_restart_annotation(stored, live)

    if is_unchanged:
        return TriedObject(stored, is_unchanged=True)
    return add_warnings(TriedObject(stored), response)


def _has_same_content(stored: JSON, live: JSON) -> bool:
    content_keys = [key for key in stored | live if key not in ("metadata", "status")]
    return all(stored.get(key) == live.get(key) for key in content_keys)


def _remove_old_restart_annotation(stored: JSON, live: JSON) -> None:
    """Remove the annotation of `kubectl rollout restart` if it is only left over from an earlier restart.

    A simulation would take the annotation as a request to restart.
    """
    if get(stored, *_TEMPLATE_ANNOTATIONS, RESTARTED) == get(live, *_TEMPLATE_ANNOTATIONS, RESTARTED):
        mapping(stored, *_TEMPLATE_ANNOTATIONS).pop(RESTARTED, None)


def interpret_validation(response: Response, manifest: JSON, note_if_not_admitted: str) -> TriedObject:
    """Return the result of a dry run that was sent only to learn whether a new object is valid.

    Only an invalid object counts as refused. Raises KubeError if there is no verdict, as when the API server is busy.
    """
    if messages.is_name_taken(response):  # which is expected
        return add_warnings(TriedObject(manifest), response)
    if response.code in NOT_ADMITTED_CODES:
        if messages.is_from_rule(messages.message_of(response)):  # it may well refuse the real object too
            return TriedObject(manifest, doubt=describe_refusal(response, manifest))
        return add_warnings(TriedObject(manifest, why_unvalidated=note_if_not_admitted), response)
    return replace(interpret_response(response, manifest, live={}), body=manifest)


def describe_refusal(response: Response, manifest: JSON) -> str:
    """Return the sentence that reports the API server's refusal of `manifest`."""
    status = status_of(response.body)
    # The sentence ends up in the log of a CI job, so it must not contain a Secret's data.
    if manifest["kind"] == "Secret" and response.code in INVALID_CODES:
        invalid_fields = ", ".join(field for field in status.fields if field != "patch")
        fix = invalid_fields or "its quoting and its base64"
        return f"the API server refuses it; check {fix} (the message is hidden, because it may quote the Secret)"
    message = messages.without_long_values(status.message or f"HTTP {response.code}")
    return f"the API server refuses it: {message}"


def describe_temporary_refusal(response: Response, manifest: JSON) -> str:
    """Return the note for a refusal that the upgrade's other changes may lift."""
    return f"without the upgrade's other changes, {describe_refusal(response, manifest)}"


def add_warnings(tried: TriedObject, response: Response) -> TriedObject:
    """Add the API server's warnings. An unknown field is dropped, so the upgrade does not do what the chart says."""
    for warning in warnings_of(response):
        if warning.startswith("unknown field"):
            tried = tried.with_doubt(f"the API server drops the {warning}")
        elif tried.body["kind"] != "Secret":  # a policy's warning may quote the Secret's data
            tried = replace(tried, api_warnings=(*tried.api_warnings, warning))
    return tried


def doubt_unusual_node_ports(tried: TriedObject, manifest: JSON) -> TriedObject:
    """Add a doubt for each new nodePort of a Service that is outside the default range.

    A dry run accepts any nodePort, and no API shows the range that a cluster allows. Only the manifest's ports count,
    because a dry run fills in placeholders outside the range.
    """
    if tried.body["kind"] != "Service" or tried.refusal:
        return tried
    live_ports = _node_ports_of(tried.live)
    for port in _node_ports_of(manifest):
        if port not in live_ports and port not in _DEFAULT_NODE_PORTS:
            problem = "is outside the default range 30000-32767, and a dry run does not check the cluster's range"
            tried = tried.with_doubt(f"nodePort {port} {problem}")
    return tried


def _node_ports_of(service: JSON) -> list[int]:
    node_ports = [get(port, "nodePort") for port in sequence(service, "spec", "ports")]
    return [port for port in node_ports if port]
