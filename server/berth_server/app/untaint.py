"""`berth-server untaint`: removes the taints of `preemption.taintNodes` when no leader is left to do that."""

import asyncio
from typing import Any, Final

import click
from kubernetes_asyncio.client import CoreV1Api

from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.app.errors import StartError
from berth_server.config.file import Config
from berth_server.config.settings import KUBERNETES, Settings
from berth_server.kinds.pod.model.objects import NODE
from berth_server.kinds.pod.model.taints import PREEMPTING
from berth_server.kube.checkup import Checkup
from berth_server.kube.client.connection import MERGE_PATCH, Connection
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.client.library import LibraryClient
from berth_server.objects.followed import Api
from berth_server.objects.installed import user_agent

_NODES: Final = Api(NODE, plural="nodes", namespaced=False)
_PASSES: Final = 5
"""A patch conflicts if the Node has changed since the list. The next pass lists it again."""


def untaint(settings: Settings, _config: Config) -> None:
    """Remove the taint from every Node, and print each one's name. Raises StartError."""
    if settings.cluster != KUBERNETES:
        raise StartError("untaint changes a real cluster: leave out --cluster")
    try:
        asyncio.run(_untaint_all(Source(settings.kubeconfig, settings.context)))
    except (CredentialsError, KubeError) as error:
        raise StartError(f"cannot remove the taints: {error}") from None


async def _untaint_all(source: Source) -> None:
    async with Connection(source, user_agent()) as connection, LibraryClient(connection) as client:
        for _ in range(_PASSES):
            if await _untaint_in_one_pass(client):
                return
    raise StartError("some Nodes keep changing: run the command again")


async def _untaint_in_one_pass(client: LibraryClient) -> bool:
    """List the Nodes and untaint each. Return False if some Node needs another pass."""
    is_complete = True
    async for node in Checkup(client).objects(_NODES):
        if not await _untaint_node(client, node):
            is_complete = False
    return is_complete


async def _untaint_node(client: LibraryClient, node: dict[str, Any]) -> bool:
    """Remove the taint with the key PREEMPTING. Return False if the Node has changed since it was listed."""
    metadata = node["metadata"]
    taints = node.get("spec", {}).get("taints", [])
    other_taints = [taint for taint in taints if taint["key"] != PREEMPTING]
    if other_taints == taints:
        return True

    # The resourceVersion makes the patch conditional. None removes the field when no taint is left.
    patch = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "spec": {"taints": other_taints or None}}
    try:
        await CoreV1Api(client).patch_node(metadata["name"], patch, _content_type=MERGE_PATCH)  # type: ignore[call-arg] # not in the stubs
    except (ConflictError, NotFoundError):
        return False
    click.echo(f"node/{metadata['name']} untainted")
    return True
