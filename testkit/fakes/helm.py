"""An API server for the dry runs of `simulate --helm`. It accepts what it is sent, unless a test says otherwise."""

import gzip
import json
from base64 import b64encode
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from typing import Any
from unittest.mock import patch

import msgspec

from berth.application.helm import HelmRelease, ReleaseHook
from berth.application.helm_objects import TriedObject
from berth_server.app.embedded import helm
from berth_server.kube.client.exchange import Response

JSON = dict[str, Any]


def thing(kind: str, name: str = "data", **rest: Any) -> JSON:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "ns"}, **rest}


def app(
    kind: str = "Deployment", image: str = "new", pod: JSON | None = None, main: JSON | None = None, **spec: Any
) -> JSON:
    """Return the workload `web`. `pod` and `main` have further fields of its Pods and of their container."""
    container = {"name": "main", "image": image, **(main or {})}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container], **(pod or {})}}
    spec = {"jobTemplate": {"spec": {"template": template}}} if kind == "CronJob" else {"template": template, **spec}
    return thing(kind, "web", apiVersion="batch/v1" if "Job" in kind else "apps/v1", spec=spec)


def failure(message: str, code: int = 403) -> Response:
    return Response(code, msgspec.json.encode({"message": message}))


def refusing(message: str, code: int = 403) -> Callable[[JSON], Response | None]:
    """Return an `answer` that refuses all Pods."""
    return lambda body: failure(message, code) if body.get("kind") == "Pod" else None


def revision(version: int, objects: Sequence[JSON], hooks: Sequence[JSON] = ()) -> HelmRelease:
    before = [ReleaseHook(json.dumps(hook), ["pre-upgrade"]) for hook in hooks]
    return HelmRelease("r", "ns", version, "\n---\n".join(map(json.dumps, objects)), before)


def release_secret(content: bytes) -> JSON:
    return thing("Secret", "r.v1", data={"release": b64encode(b64encode(content)).decode()})


def history(*statuses: str) -> JSON:
    """Return the list of a release's Secrets, with one status for each revision."""
    labels = [{"version": str(version), "status": status} for version, status in enumerate(statuses, 1)]
    return {"items": [{"metadata": {"labels": one}} for one in labels]}


@dataclass
class HelmCluster:
    """Revision 1 has the `old` objects, and they exist. `served` answers the reads of paths with these suffixes."""

    old: Sequence[JSON] = ()
    served: JSON = field(default_factory=dict)
    answer: Callable[[JSON], Response | None] = lambda _: None
    """Returns the response to a write, or None to accept it."""
    context: str = "staging"
    listed: JSON = field(default_factory=lambda: {"ResourceQuota": [thing("ResourceQuota", "team")]})
    """The result of a list of each of these kinds. Only their paths have the real plurals."""
    pods: list[JSON] = field(default_factory=list)
    """The Pods that were sent."""
    read_in_full: list[str] = field(default_factory=list)
    _objects: JSON = field(default_factory=dict)

    async def upgrade(self, release: HelmRelease) -> list[TriedObject]:
        """Try a release, whose hooks exist already."""
        hooks = [json.loads(hook.manifest) for hook in release.hooks]
        kinds = {one["kind"] for one in (*self.old, *release.in_order())}
        self._objects = {f"{one['kind']}/{one['metadata'].get('name')}": one for one in (*self.old, *hooks)}
        plurals = {kind: kind for kind in kinds} | {kind: f"{kind.lower()}s" for kind in self.listed}
        self._objects |= {f"/{plurals[kind]}": {"items": items} for kind, items in self.listed.items()}
        self._objects |= {
            f"{plurals[one['kind']]}/{one['metadata'].get('name')}": one
            for one in self.old
            if one["kind"] in self.listed
        }
        self._objects |= {
            "/v1": {"resources": [{"kind": kind, "name": name, "namespaced": True} for kind, name in plurals.items()]},
            "/secrets": history("deployed"),
            "r.v1": release_secret(gzip.compress(msgspec.json.encode(revision(1, self.old)))),
        }
        self._objects |= self.served
        with patch.object(helm, "RetryingConnection", lambda *_, **__: nullcontext(self)):
            return await helm.try_release(release, "", "", as_user="", as_groups=(), force=False, connected=print)

    async def request(self, method: str, path: str, **options: Any) -> Response:
        if method == "GET":
            if "PartialObjectMetadata" not in options["accept"]:
                self.read_in_full.append(path)
            found = next((one for suffix, one in self._objects.items() if path.endswith(suffix)), None)
            if isinstance(found, Response):
                return found
            return Response(200 if found else 404, msgspec.json.encode(found))
        assert options["params"]["dryRun"] == "All"
        body = msgspec.json.decode(options["body"])
        if path.endswith("/pods"):
            self.pods.append(body)
        return self.answer(body) or Response(200, options["body"])
