"""Answers the API server's AdmissionReviews over HTTP.

An API server sends no client certificate by default. So the webhook's path is a secret token, which is also in the
webhook configuration.
"""

import asyncio
import hmac
from collections.abc import Callable
from http import HTTPStatus
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from berth_server.guard.admission import ANSWER_SECONDS, Admission
from berth_server.guard.marking import Removal
from berth_server.kinds.run.objects import WorkspaceStatus

MAX_REVIEW_BYTES: Final = 4 * 2**20
"""A review has up to two objects, and etcd stores at most 1.5 MiB for each."""
_REPLICA_SETS: Final = "system:serviceaccount:kube-system:replicaset-controller"

_Name = Annotated[str, msgspec.Meta(pattern=r"\A([a-z0-9][-.a-z0-9]{0,252})?\Z")]


class _Resource(msgspec.Struct):
    resource: str


class _User(msgspec.Struct):
    username: str = ""


class _DeleteOptions(msgspec.Struct, rename="camel"):
    dry_run: list[str] | None = None


class _Object(msgspec.Struct, rename="camel"):
    """The fields that are read of an Eviction, and of a workspace."""

    delete_options: _DeleteOptions | None = None
    status: WorkspaceStatus | None = None

    @property
    def bound_pod(self) -> str:
        return (self.status.bound_pod or "") if self.status else ""


class _Request(msgspec.Struct, rename="camel"):
    uid: str
    operation: str
    resource: _Resource
    user_info: _User
    sub_resource: str = ""
    namespace: _Name = ""
    name: _Name = ""
    dry_run: bool = False
    object: _Object | None = None
    old_object: _Object | None = None

    @property
    def is_dry_run(self) -> bool:
        """`kubectl drain --dry-run=server` says so only in the Eviction."""
        options = self.object.delete_options if self.object else None
        return self.dry_run or bool(options and options.dry_run)


class _Review(msgspec.Struct):
    request: _Request


class Webhook:
    """The handler of the listener. `token` returns the secret, and `is_ready` whether the watches have started."""

    def __init__(self, admission: Admission, token: Callable[[], bytes], is_ready: Callable[[], bool]) -> None:
        self._admission = admission
        self._token = token
        self._is_ready = is_ready

    async def __call__(self, call: web.BaseRequest) -> web.StreamResponse:
        """Answer one HTTP request. The body is read only if the path has the token."""
        if call.path == "/readyz":
            return web.Response(status=HTTPStatus.OK if self._is_ready() else HTTPStatus.SERVICE_UNAVAILABLE)
        if not hmac.compare_digest(call.path.encode(errors="replace"), b"/" + self._token()):
            return web.Response(status=HTTPStatus.FORBIDDEN, text="only the API server may call the guard\n")

        if (call.content_length or 0) > MAX_REVIEW_BYTES:
            return _too_large()
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                body = await call.clone(client_max_size=MAX_REVIEW_BYTES).read()
            request = msgspec.json.decode(body, type=_Review).request
        except web.HTTPRequestEntityTooLarge:
            return _too_large()
        except (ValueError, RecursionError, TimeoutError) as error:
            return web.Response(status=HTTPStatus.BAD_REQUEST, text=f"not an AdmissionReview: {error}\n")
        return web.json_response(_review_of(request.uid, await self._decide(request)))

    async def _decide(self, request: _Request) -> str:
        """Return why the request is refused, or "". The chart selects the same requests, to spare the others a call."""
        target = request.operation, request.resource.resource, request.sub_resource
        if request.is_dry_run:
            return self._admission.review_probe() if target == ("CREATE", "leases", "") and self._is_ready() else ""
        if target in (("CREATE", "clusterroles", ""), ("CREATE", "configmaps", "")):
            return await self._admission.review_own_removal()  # the chart's hook, before Helm removes the guard

        if not (request.namespace and request.name):
            return ""
        if target == ("CREATE", "pods", "eviction"):
            return await self._admission.review_removal(Removal(request.namespace, request.name, is_eviction=True))
        # Other deleters mean it, and some never try again.
        if target == ("DELETE", "pods", "") and request.user_info.username == _REPLICA_SETS:
            return await self._admission.review_removal(Removal(request.namespace, request.name, is_eviction=False))
        if target == ("UPDATE", "persistentworkspaces", "status") and request.object and request.old_object:
            pod_name = request.object.bound_pod
            if pod_name and pod_name != request.old_object.bound_pod:
                return await self._admission.review_workspace(request.namespace, pod_name)
        return ""


def _too_large() -> web.Response:
    text = f"a review may have at most {MAX_REVIEW_BYTES} bytes\n"
    return web.Response(status=HTTPStatus.REQUEST_ENTITY_TOO_LARGE, text=text)


def _review_of(uid: str, refusal: str) -> dict[str, Any]:
    response: dict[str, Any] = {"uid": uid, "allowed": not refusal}
    if refusal:
        # Evicters know this code from disruption budgets, and try again.
        response["status"] = {"code": HTTPStatus.TOO_MANY_REQUESTS, "reason": "TooManyRequests", "message": refusal}
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}
