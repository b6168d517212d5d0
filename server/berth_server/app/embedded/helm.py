"""Sends the writes of a Helm upgrade as dry runs, for `berth simulate --helm`.

Helm's own dry run renders the chart, but sends none of its objects. Only the API server can merge and validate them.

For each object, in Helm's order, Berth sends the request that Helm would send: a create, a patch or a server-side
apply. The result is a `TriedObject`, which may have:

- a *refusal*: the upgrade will fail at this object.
- a *doubt*: the upgrade may fail.
- a *note*: a dry run could not validate the object, which also happens in harmless upgrades.

A dry run stores nothing, so a later object does not see an earlier one. For example, a RoleBinding may be refused only
because the release's new Role does not exist yet. Much of this file tells such refusals from real ones.

A *live* object is the one in the cluster now. A hook's *namesake* is the live object with the hook's name, left by an
earlier revision.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from berth.application.helm import HelmRelease
from berth.application.helm_objects import HOOK, TriedObject
from berth.application.values import JSON, api_group, get, mapping, put, sequence, text
from berth_server.api.ports import KubeError
from berth_server.app.embedded.helm_history import last_revision
from berth_server.app.embedded.helm_pods import PodChecks
from berth_server.app.embedded.kubernetes import USER_AGENT
from berth_server.app.wiring import StartError
from berth_server.kinds.pod.model.revisions import RESTARTED
from berth_server.kube.client.about import json_object
from berth_server.kube.client.api_errors import status_of
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.client.exchange import Response
from berth_server.kube.client.retrying import RetryingConnection
from berth_server.kube.dry_run import DryRunClient, warnings_of
from berth_server.kube.patches import NullEntryError

_INVALID: Final = (400, 413, 422, 500)
"""The status codes for an invalid object. Server-side apply answers 500 for one that does not match its schema."""
_NOT_ADMITTED: Final = (403, 404, 409)
"""The status codes that depend on the cluster's state, such as a quota, a missing namespace or a taken name."""
_ADMITTED_BY: Final = {
    "RoleBinding": ("Role", "ClusterRole"),
    "ClusterRoleBinding": ("ClusterRole",),
    "PersistentVolumeClaim": ("ResourceQuota", "LimitRange"),
    "Pod": ("ResourceQuota", "LimitRange", "ServiceAccount", "PriorityClass", "RuntimeClass"),
}
"""For each kind, the kinds that the API server reads to admit a new object.

A dry run does not see the release's changes to those objects.
"""
_USUAL_NODE_PORTS: Final = range(30000, 32768)


async def try_release(
    release: HelmRelease,
    kubeconfig: str,
    context: str,
    *,
    as_user: str,
    as_groups: Sequence[str],
    force: bool,
    connected: Callable[[str], None],
) -> list[TriedObject]:
    """Try all objects of a release in Helm's order, and then their Pods. Raises StartError and InputError.

    `connected` is called with the name of the cluster, such as "context staging".
    """
    source = Source(kubeconfig, context, like_kubectl=True, as_user=as_user, as_groups=tuple(as_groups))
    try:
        async with RetryingConnection(source, USER_AGENT, may_write=lambda _: False) as connection:
            cluster = f"context {connection.context}" if connection.context else "this Pod's cluster"
            connected(cluster)
            client = DryRunClient(connection, "helm")
            last = await last_revision(client, release, cluster)
            tried = await _HelmUpgrade(client, release, last, force=force).run()
            return await PodChecks(client, tried, release.namespace).run()
    except CredentialsError as error:
        raise StartError(str(error)) from None
    except KubeError as error:
        raise StartError(f"cannot try release {release.name}: {error}; --helm needs the access that Helm has") from None


class _HelmUpgrade:
    """Chooses for each object the request that Helm would send, and allows for what a dry run does not store."""

    def __init__(self, client: DryRunClient, release: HelmRelease, last: HelmRelease | None, *, force: bool) -> None:
        self._client = client
        self._release = release
        self._force = force
        self._previous = {self._key(body): body for body in last.resources()} if last else {}
        """The manifests of the last revision, by API group, kind, namespace and name."""
        self._changed: dict[str, list[JSON]] = {}
        """By kind, the objects that the upgrade has created or changed so far."""

    async def run(self) -> list[TriedObject]:
        """Return the result for each object of the release, followed by the objects that Helm deletes."""
        results = []
        for manifest in self._release.in_order():
            tried = _with_unusual_node_ports(await self._try(manifest))
            results.append(tried)
            if not tried.is_unchanged:
                self._changed.setdefault(manifest["kind"], []).append(manifest)
        return results + await self._dropped()

    async def _dropped(self) -> list[TriedObject]:
        """Return the live objects that Helm deletes, because only the last revision has them."""
        gone = sorted(self._previous.keys() - map(self._key, self._release.resources()))
        manifests = [self._previous[key] for key in gone]
        secrets = [manifest for manifest in manifests if manifest["kind"] == "Secret"]
        results = []
        if self._release.hidden_secrets:
            manifests = [manifest for manifest in manifests if manifest["kind"] != "Secret"]
            results.append(self._hidden_secrets(secrets))
        for manifest in manifests:
            path = await self._client.path_of(manifest, self._namespace(manifest))
            only_metadata = manifest["kind"] == "Secret"
            live = await self._client.get(path, only_metadata=only_metadata) if path else {}
            if live and _annotation(live, "helm.sh/resource-policy") != "keep":
                live |= {"apiVersion": manifest["apiVersion"], "kind": manifest["kind"]}
                results.append(TriedObject(live, is_dropped=True, live=live))
        return results

    def _hidden_secrets(self, earlier: list[JSON]) -> TriedObject:
        """Return one placeholder for all Secrets that Helm's --hide-secret leaves out.

        They are assumed to be the Secrets of the last revision, `earlier`. If their number differs, that is a doubt.
        """
        body = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "(hidden)"}}
        hidden = TriedObject(body, is_unchanged=True, note="Helm ran with --hide-secret")
        if self._release.hidden_secrets == len(earlier):
            return hidden
        return hidden.doubting("the upgrade adds or deletes Secrets; leave out --hide-secret to check them")

    async def _live(self, path: str) -> JSON:
        """Return the live object, or {} if there is none. The path of an object with only a generateName ends in /."""
        has_name = path and not path.endswith("/")
        return await self._client.get(path) if has_name else {}

    async def _try(self, manifest: JSON) -> TriedObject:
        """Send the dry run of one object: create it, replace an earlier hook, or update it."""
        definitions = self._changed.get("CustomResourceDefinition", ())
        has_new_schema = any(_defines(crd, manifest) for crd in definitions)
        path = await self._client.path_of(manifest, self._namespace(manifest))
        # Without a path, the cluster does not serve this kind.
        if not path:
            if has_new_schema or self._release.version == 1:  # an install creates the chart's crds/ first
                return TriedObject(manifest, note="the CRD is not installed yet")
            return TriedObject(manifest, refusal=f"the cluster has no such kind in {manifest['apiVersion']}")
        # A path that ends in a slash has no name. The annotation HOOK makes an object a hook.
        if path.endswith("/") and _annotation(manifest, HOOK) and _deletes_namesake(manifest):
            problem = "Helm first deletes a hook by its name, and this one has only a generateName"
            return TriedObject(manifest, refusal=f"{problem}; give it metadata.name")
        live = await self._live(path)
        if not live:
            tried = replace(await self._create(path, manifest), is_new=True)
        elif _annotation(manifest, HOOK):
            tried = await self._replace_hook(path, manifest, live)
        else:
            tried = await self._update(path, manifest, live)
        # The dry run used the present CRD, but Helm will have replaced that CRD by then.
        if tried.refusal and has_new_schema:
            return TriedObject(manifest, doubt=f"with its present CRD, {tried.refusal}")
        if has_new_schema and tried.doubt:  # the new CRD may know the fields that the present one drops
            return replace(tried, body=manifest, is_unchanged=False, live=live, doubt="", note="its CRD changes too")
        return replace(tried, live=live)

    async def _create(self, path: str, manifest: JSON) -> TriedObject:
        answer = await self._send_new(path, manifest)
        if answer.code == HTTPStatus.NOT_FOUND and self._creates_namespace(self._namespace(manifest)):
            # Any namespace that exists will do for validation.
            elsewhere = put(manifest, ("metadata", "namespace"), "default")
            answer = await self._validate(await self._client.path_of(elsewhere, "default"), elsewhere)
            return _if_valid(answer, manifest, "the namespace is new, and a dry run in `default` was not admitted")
        if answer.code in _NOT_ADMITTED and self._changes_admission(manifest):
            return TriedObject(manifest, note=_excuse(answer, manifest))
        return _outcome(answer, manifest, {})

    async def _replace_hook(self, path: str, manifest: JSON, live: JSON) -> TriedObject:
        """Try a hook whose namesake `live` exists. Helm never updates a hook, but creates it anew."""
        if _deletes_namesake(manifest):
            answer = await self._validate(path, manifest)
            if answer.code == HTTPStatus.FORBIDDEN and not self._changes_admission(manifest):
                # A policy or a missing right lasts. A quota may allow it once the old hook is gone.
                return TriedObject(manifest, doubt=f"while the old hook exists, {_refusal(answer, manifest)}")
            return _if_valid(answer, manifest, _excuse(answer, manifest))
        # Helm does not delete the namesake first. An apply may succeed all the same, but a failed Job stays failed.
        has_failed = any(text(condition, "type") == "Failed" for condition in sequence(live, "status", "conditions"))
        tried = _outcome(await self._send_new(path, manifest), manifest, live)
        if tried.refusal or has_failed:
            fix = "delete it, or add before-hook-creation to its helm.sh/hook-delete-policy"
            return TriedObject(manifest, refusal=f"the hook of an earlier revision still exists; {fix}")
        return tried

    async def _validate(self, path: str, stand_in: JSON) -> Response:
        """Check a new object whose name may be taken. The API server validates it before it looks at the name."""
        answer = await self._send_new(path, stand_in)
        # A server-side apply merges the object with its namesake, so it may be the merged object that was accepted, or
        # refused with 422. A create checks the new object alone.
        if answer.code == HTTPStatus.UNPROCESSABLE_ENTITY or answer.code not in _INVALID:
            answer = await self._client.create(path, stand_in)
        return answer

    async def _send_new(self, path: str, manifest: JSON) -> Response:
        if self._release.is_server_side and not path.endswith("/"):  # an apply needs a name
            return await self._client.apply(path, manifest, force=self._force)
        return await self._client.create(path, manifest)

    async def _update(self, path: str, manifest: JSON, live: JSON) -> TriedObject:
        if self._release.is_server_side:
            return _outcome(await self._client.apply(path, manifest, force=self._force), manifest, live)
        # An object that the last revision lacks is compared with itself, so the patch deletes no field.
        previous = self._previous.get(self._key(manifest), manifest)
        try:
            answer = await self._client.patch(path, previous, manifest, live)
        except NullEntryError as field:
            return TriedObject(manifest, doubt=f"the last revision has a null entry in {field}; Helm's patch may fail")
        tried = _outcome(answer, manifest, live)
        # If the only change is a misspelled field, the stored object stays the same. So compare the manifests.
        is_edited = _without_metadata(previous) != _without_metadata(manifest)
        return _with_warnings(tried, answer) if is_edited and tried.is_unchanged else tried

    def _changes_admission(self, manifest: JSON) -> bool:
        """Whether the upgrade has already changed an object of a kind that decides whether `manifest` is admitted."""
        return not self._changed.keys().isdisjoint(_ADMITTED_BY.get(manifest["kind"], ()))

    def _creates_namespace(self, name: str) -> bool:
        if self._release.version == 1 and name == self._release.namespace:  # an install, with --create-namespace
            return True
        return any(text(namespace, "metadata", "name") == name for namespace in self._changed.get("Namespace", ()))

    def _namespace(self, manifest: JSON) -> str:
        return text(manifest, "metadata", "namespace") or self._release.namespace

    def _key(self, manifest: JSON) -> tuple[str, ...]:
        return api_group(manifest), manifest["kind"], self._namespace(manifest), text(manifest, "metadata", "name")


def _without_metadata(manifest: JSON) -> JSON:
    """Drop the metadata before a comparison: most charts put their version into the labels of every object."""
    return manifest | {"metadata": None}


def _with_warnings(tried: TriedObject, answer: Response) -> TriedObject:
    """Add the API server's warnings. An unknown field is dropped, so the upgrade does not do what the chart says."""
    for warning in warnings_of(answer):
        if warning.startswith("unknown field"):
            tried = tried.doubting(f"the API server drops the {warning}")
        elif tried.body["kind"] != "Secret":  # a policy's warning may quote the Secret's data
            tried = replace(tried, remarks=(*tried.remarks, warning))
    return tried


def _with_unusual_node_ports(tried: TriedObject) -> TriedObject:
    """Add a doubt for each new nodePort of a Service that is outside the default range.

    A dry run accepts any nodePort, and no API shows the range that a cluster allows.
    """
    if tried.body["kind"] != "Service" or tried.refusal:
        return tried
    present = [get(port, "nodePort") for port in sequence(tried.live, "spec", "ports")]
    for port in sequence(tried.body, "spec", "ports"):
        number = get(port, "nodePort")
        if number and number not in present and number not in _USUAL_NODE_PORTS:
            problem = "is outside the default range 30000-32767, and a dry run does not check the cluster's range"
            tried = tried.doubting(f"nodePort {number} {problem}")
    return tried


def _deletes_namesake(hook: JSON) -> bool:
    """Whether Helm deletes an object of the hook's name before it creates the hook. That is the default."""
    policy = _annotation(hook, "helm.sh/hook-delete-policy")
    return not policy or "before-hook-creation" in policy


def _defines(crd: JSON, manifest: JSON) -> bool:
    return text(crd, "spec", "group") == api_group(manifest) and text(crd, "spec", "names", "kind") == manifest["kind"]


def _refusal(answer: Response, manifest: JSON) -> str:
    """Return the sentence that reports the API server's refusal of `manifest`."""
    status = status_of(answer.body)
    if manifest["kind"] == "Secret" and answer.code in _INVALID:  # the answer ends up in the log of a CI job
        fix = ", ".join(field for field in status.fields if field != "patch") or "its quoting and its base64"
        return f"the API server refuses it; check {fix} (the message is hidden, because it may quote the Secret)"
    return f"the API server refuses it: {status.message or f'HTTP {answer.code}'}"


def _excuse(answer: Response, manifest: JSON) -> str:
    """Return the note for a refusal that the upgrade's other changes may lift."""
    return f"without the upgrade's other changes, {_refusal(answer, manifest)}"


def _if_valid(answer: Response, manifest: JSON, note: str) -> TriedObject:
    """Interpret the response to `_validate`, in which only an invalid object counts as refused.

    A conflict is expected, because the name may be taken. Another refusal by admission gives `note`. Raises KubeError
    if there is no verdict, as when the API server is busy.
    """
    if answer.code in _NOT_ADMITTED:
        return _with_warnings(TriedObject(manifest, note="" if answer.code == HTTPStatus.CONFLICT else note), answer)
    return replace(_outcome(answer, manifest, {}), body=manifest)


def _outcome(answer: Response, manifest: JSON, live: JSON) -> TriedObject:
    """Return the result of a dry run: a refusal, or the object as it would be stored, compared with `live`."""
    if answer.code in (*_INVALID, *_NOT_ADMITTED):
        return TriedObject(manifest, refusal=_refusal(answer, manifest))
    stored = json_object(answer)
    is_unchanged = all(stored.get(key) == live.get(key) for key in {*stored, *live} - {"metadata", "status"})
    stored.pop("status", None)
    stored["metadata"].pop("managedFields", None)
    # A simulation takes the annotation of `kubectl rollout restart` as a request to restart. If the live object has the
    # same value, it is left from an earlier restart, so remove it.
    template_annotations = ("spec", "template", "metadata", "annotations")
    if get(stored, *template_annotations, RESTARTED) == get(live, *template_annotations, RESTARTED):
        mapping(stored, *template_annotations).pop(RESTARTED, None)
    tried = TriedObject(stored, is_unchanged)
    return tried if is_unchanged else _with_warnings(tried, answer)


def _annotation(manifest: JSON, key: str) -> str:
    return text(manifest, "metadata", "annotations", key)
