"""Queries for `berth-server doctor`: this process's rights, and objects.

The queries change nothing: a SelfSubjectAccessReview uses the verb `create`, but is not stored.
"""

from collections.abc import AsyncIterator
from typing import Any, Final

from kubernetes_asyncio import client as k8s

from berth_server.api.ports import NotFoundError
from berth_server.kube.client.library import LibraryClient
from berth_server.objects.followed import Api
from berth_server.objects.frozen import Frozen

_PAGE: Final = 500


class NeededRight(Frozen):
    """An RBAC permission that a process needs: a verb on a resource. An empty `namespace` or `name` means all."""

    verb: str
    api: Api
    subresource: str = ""
    namespace: str = ""
    name: str = ""

    @property
    def resource(self) -> str:
        """The resource name as RBAC rules spell it, such as `runs/status`."""
        return f"{self.api.plural}/{self.subresource}" if self.subresource else self.api.plural


class Checkup:
    """Queries the API server. Every method raises a KubeError if the request fails or the response is invalid."""

    def __init__(self, client: LibraryClient) -> None:
        self._client = client

    async def may(self, right: NeededRight) -> bool:
        """Whether this process has that right."""
        attributes = k8s.V1ResourceAttributes(
            verb=right.verb,
            group=right.api.group,
            resource=right.api.plural,
            subresource=right.subresource,
            namespace=right.namespace,
            name=right.name,
        )
        review = k8s.V1SelfSubjectAccessReview(spec=k8s.V1SelfSubjectAccessReviewSpec(resource_attributes=attributes))
        reviewed = await k8s.AuthorizationV1Api(self._client).create_self_subject_access_review(review)
        return reviewed.status.allowed is True

    async def objects(self, api: Api, **params: str) -> AsyncIterator[dict[str, Any]]:
        """Yield the objects of a resource in all namespaces, or nothing if the resource is not served.

        `params` are query parameters of the list, such as a selector. The objects are read a page at a time.
        """
        params["limit"] = str(_PAGE)
        while True:
            try:
                page = await self._get(api.path(), **params)
            except NotFoundError:
                return
            for listed in page.get("items") or ():
                yield listed
            params["continue"] = page.get("metadata", {}).get("continue")
            if not params["continue"]:
                return

    async def count(self, api: Api) -> int:
        """Return how many objects a resource has in all namespaces, without reading them."""
        # A page of one object says how many more there are.
        page = await self._get(api.path(), limit="1")
        on_page = len(page.get("items") or ())
        remaining = int(page.get("metadata", {}).get("remainingItemCount", 0))
        return on_page + remaining

    async def _get(self, path: str, **params: str) -> Any:
        """Return plain JSON. The library's models are slow for all Pods of a cluster, and drop unknown fields."""
        return await self._client.call_api(
            path,
            "GET",
            query_params=list(params.items()),
            response_types_map={200: "object"},
            _return_http_data_only=True,
        )
