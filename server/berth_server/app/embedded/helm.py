"""Sends the writes of a Helm upgrade as dry runs, for `berth simulate --helm`.

Helm's own dry run renders the chart, but sends none of its objects. Only the API server can merge and validate them.
"""

import gzip
import os
import zlib
from base64 import b64decode
from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import msgspec

from berth.application.helm import HOOK, HelmRelease, TriedObject
from berth.application.values import JSON, api_group, get, mapping, put, sequence, text
from berth_server.api.ports import KubeError
from berth_server.app.embedded.kubernetes import USER_AGENT
from berth_server.app.wiring import StartError
from berth_server.kinds.pod.model.revisions import RESTARTED
from berth_server.kube.client.about import json_object
from berth_server.kube.client.api_errors import status_of
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.kube.patches import NullEntryError

_INVALID: Final = (400, 413, 422, 500)
"""Server-side apply answers 500 for an object that does not match its schema."""
_NOT_ADMITTED: Final = (403, 404, 409)
_ADMITTED_BY: Final = {
    "RoleBinding": ("Role", "ClusterRole"),
    "ClusterRoleBinding": ("ClusterRole",),
    "PersistentVolumeClaim": ("ResourceQuota", "LimitRange"),
    "Pod": ("ResourceQuota", "LimitRange", "ServiceAccount", "PriorityClass", "RuntimeClass"),
}
"""The kinds that the API server reads to admit a new object. A dry run does not see the release's changes to them."""
_ONLY_SECRETS: Final = "--helm supports only HELM_DRIVER=secret; with another driver, use helm template and --update"


async def try_release(
    release: HelmRelease, kubeconfig: str, context: str, *, as_user: str, as_groups: Sequence[str], force: bool
) -> list[TriedObject]:
    """Try all objects of a release in Helm's order. Raises StartError and InputError."""
    source = Source(kubeconfig, context, like_kubectl=True, as_user=as_user, as_groups=tuple(as_groups))
    try:
        async with Connection(source, USER_AGENT, may_write=lambda _: False) as connection:
            return await _HelmUpgrade(DryRunClient(connection, "helm"), release, force=force).run()
    except CredentialsError as error:
        raise StartError(str(error)) from None
    except KubeError as error:
        raise StartError(f"cannot try release {release.name}: {error}; --helm needs the access that Helm has") from None


class _HelmUpgrade:
    """Chooses for each object the request that Helm would send, and allows for what a dry run does not store."""

    def __init__(self, client: DryRunClient, release: HelmRelease, *, force: bool) -> None:
        self._client = client
        self._release = release
        self._force = force
        self._previous: dict[tuple[str, ...], JSON] = {}
        self._changed: dict[str, list[JSON]] = {}
        """By kind, the objects that the upgrade has created or changed so far."""

    async def run(self) -> list[TriedObject]:
        if self._release.version > 1:
            self._previous = {self._key(body): body for body in (await self._last_revision()).resources()}
        results = []
        for manifest in self._release.in_order():
            results.append(tried := await self._try(manifest))
            if not tried.is_unchanged:
                self._changed.setdefault(manifest["kind"], []).append(manifest)
        return results + await self._dropped()

    async def _dropped(self) -> list[TriedObject]:
        """Return the live objects that Helm deletes, because only the last revision has them."""
        dropped = []
        for key in sorted(self._previous.keys() - map(self._key, self._release.resources())):
            manifest = self._previous[key]
            live = await self._live(await self._client.path_of(manifest, self._namespace(manifest)))
            if live and _annotation(live, "helm.sh/resource-policy") != "keep":
                dropped.append(TriedObject(live, is_dropped=True))
        return dropped

    async def _live(self, path: str) -> JSON:
        has_name = path and not path.endswith("/")
        return await self._client.get(path) if has_name else {}

    async def _last_revision(self) -> HelmRelease:
        """Return the revision from which Helm upgrades: the deployed one, or else the newest."""
        if os.environ.get("HELM_DRIVER", "") not in ("", "secret", "secrets"):
            raise StartError(_ONLY_SECRETS)
        release = self._release
        path = f"/api/v1/namespaces/{quote(release.namespace, safe='')}/secrets"
        for which in ("status=deployed", f"version={release.version - 1}"):
            listed = await self._client.get(path, labelSelector=f"owner=helm,name={release.name},{which}")
            if revisions := [_revision_in(secret) for secret in sequence(listed, "items")]:
                last = max(revisions, key=lambda revision: revision.version)
                if release.is_server_side and not last.is_server_side:
                    raise StartError("a dry run cannot switch a release to server-side apply; leave out --server-side")
                return last
        problem = f"no Secret has release {release.namespace}/{release.name}"
        raise StartError(f"{problem}; give Berth the context of Helm. {_ONLY_SECRETS}")

    async def _try(self, manifest: JSON) -> TriedObject:
        definitions = self._changed.get("CustomResourceDefinition", ())
        has_new_schema = any(_defines(crd, manifest) for crd in definitions)
        path = await self._client.path_of(manifest, self._namespace(manifest))
        if not path:
            if has_new_schema or self._release.version == 1:  # an install creates the chart's crds/ first
                return TriedObject(manifest, note="the CRD is not installed yet")
            return TriedObject(manifest, refusal=f"the cluster has no such kind in {manifest['apiVersion']}")
        live = await self._live(path)
        if not live:
            tried = replace(await self._create(path, manifest), is_new=True)
        elif _annotation(manifest, HOOK):
            tried = await self._replace_hook(path, manifest, live)
        else:
            tried = await self._update(path, manifest, live)
        if tried.refusal and has_new_schema:
            return TriedObject(manifest, doubt=f"with its present CRD, {tried.refusal}")
        return tried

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
        policy = _annotation(manifest, "helm.sh/hook-delete-policy")
        if not policy or "before-hook-creation" in policy:
            answer = await self._validate(path, manifest)
            if answer.code == HTTPStatus.FORBIDDEN and not self._changes_admission(manifest):
                # A policy or a missing right lasts. A quota may allow it once the old hook is gone.
                return TriedObject(manifest, doubt=f"while the old hook exists, {_refusal(answer, manifest)}")
            return _if_valid(answer, manifest, _excuse(answer, manifest))
        has_failed = any(text(condition, "type") == "Failed" for condition in sequence(live, "status", "conditions"))
        tried = _outcome(await self._send_new(path, manifest), manifest, live)
        if tried.refusal or has_failed:
            fix = "delete it, or add before-hook-creation to its helm.sh/hook-delete-policy"
            return TriedObject(manifest, refusal=f"the hook of an earlier revision still exists; {fix}")
        return tried

    async def _validate(self, path: str, stand_in: JSON) -> Response:
        """Check a new object whose name may be taken. The API server validates it before it looks at the name."""
        answer = await self._send_new(path, stand_in)
        if answer.code == HTTPStatus.UNPROCESSABLE_ENTITY or answer.code not in _INVALID:
            answer = await self._client.create(path, stand_in)  # an apply has merged it with its namesake
        return answer

    async def _send_new(self, path: str, manifest: JSON) -> Response:
        if self._release.is_server_side and not path.endswith("/"):
            return await self._client.apply(path, manifest, force=self._force)
        return await self._client.create(path, manifest)

    async def _update(self, path: str, manifest: JSON, live: JSON) -> TriedObject:
        if self._release.is_server_side:
            return _outcome(await self._client.apply(path, manifest, force=self._force), manifest, live)
        try:
            answer = await self._client.patch(path, self._previous.get(self._key(manifest), manifest), manifest, live)
        except NullEntryError as field:
            return TriedObject(manifest, doubt=f"the last revision has a null entry in {field}; Helm's patch may fail")
        return _outcome(answer, manifest, live)

    def _changes_admission(self, manifest: JSON) -> bool:
        return not self._changed.keys().isdisjoint(_ADMITTED_BY.get(manifest["kind"], ()))

    def _creates_namespace(self, name: str) -> bool:
        if self._release.version == 1 and name == self._release.namespace:  # with --create-namespace
            return True
        return any(text(namespace, "metadata", "name") == name for namespace in self._changed.get("Namespace", ()))

    def _namespace(self, manifest: JSON) -> str:
        return text(manifest, "metadata", "namespace") or self._release.namespace

    def _key(self, manifest: JSON) -> tuple[str, ...]:
        return api_group(manifest), manifest["kind"], self._namespace(manifest), text(manifest, "metadata", "name")


def _revision_in(secret: JSON) -> HelmRelease:
    try:
        packed = b64decode(b64decode(text(secret, "data", "release")))
        return msgspec.json.decode(gzip.decompress(packed), type=HelmRelease)
    except (ValueError, OSError, EOFError, zlib.error, msgspec.DecodeError):
        name = f"{text(secret, 'metadata', 'namespace')}/{text(secret, 'metadata', 'name')}"
        raise StartError(f"Secret {name}: data.release is no readable Helm release; restore it from a backup") from None


def _defines(crd: JSON, manifest: JSON) -> bool:
    return text(crd, "spec", "group") == api_group(manifest) and text(crd, "spec", "names", "kind") == manifest["kind"]


def _refusal(answer: Response, manifest: JSON) -> str:
    status = status_of(answer.body)
    if manifest["kind"] == "Secret" and answer.code in _INVALID:  # the answer ends up in the log of a CI job
        fix = ", ".join(field for field in status.fields if field != "patch") or "its quoting and its base64"
        return f"the API server refuses it; check {fix} (the message is hidden, because it may quote the Secret)"
    return f"the API server refuses it: {status.message or f'HTTP {answer.code}'}"


def _excuse(answer: Response, manifest: JSON) -> str:
    return f"without the upgrade's other changes, {_refusal(answer, manifest)}"


def _if_valid(answer: Response, manifest: JSON, note: str) -> TriedObject:
    """Judge the answer to `_validate`. Raises KubeError if there is no verdict, as when the API server is busy."""
    if answer.code in _NOT_ADMITTED:
        return TriedObject(manifest, note="" if answer.code == HTTPStatus.CONFLICT else note)
    return TriedObject(manifest, refusal=_outcome(answer, manifest, {}).refusal)


def _outcome(answer: Response, manifest: JSON, live: JSON) -> TriedObject:
    if answer.code in (*_INVALID, *_NOT_ADMITTED):
        return TriedObject(manifest, refusal=_refusal(answer, manifest))
    stored = json_object(answer)
    is_unchanged = all(stored.get(key) == live.get(key) for key in {*stored, *live} - {"metadata", "status"})
    stored.pop("status", None)
    stored["metadata"].pop("managedFields", None)
    # In a manifest, this annotation asks for a restart. Here it is left from an earlier one.
    marks = ("spec", "template", "metadata", "annotations")
    if get(stored, *marks, RESTARTED) == get(live, *marks, RESTARTED):
        mapping(stored, *marks).pop(RESTARTED, None)
    return TriedObject(stored, is_unchanged)


def _annotation(manifest: JSON, key: str) -> str:
    return text(manifest, "metadata", "annotations", key)
