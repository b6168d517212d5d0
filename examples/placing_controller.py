"""A controller that places Pods, Runs and gangs itself: it chooses a place, holds it, prepares it, and binds.

It takes those with the label `berth.dev/placed-by: placing-controller`, and needs the rights of controller-rbac.yaml:

    python placing_controller.py --namespace team-a --server berth.berth.svc:50051 --ca ca.crt --token-file token

It stores nothing, so it can be killed at any point: an unbound reservation expires, and every call can be repeated.
"""

import argparse
import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from aiohttp import ClientError
from kubernetes_asyncio import config
from kubernetes_asyncio.client import ApiClient, CoreV1Api, CustomObjectsApi

import berth
from berth.kube import api_client
from berth.v1.resources_pb2 import Reservation

MARK = "berth.dev/placed-by=placing-controller"
GROUP = "berth.dev/pod-group-name"
RESYNC_SECONDS = 2.0
LIST_SECONDS = 30.0
Manifest = dict[str, Any]
Prepare = Callable[[Sequence[Reservation]], Awaitable[None]]


async def warm_up(reservations: Sequence[Reservation]) -> None:
    """Prepare the places, for example by loading a model. Berth keeps the capacity meanwhile."""
    for reservation in reservations:
        print(f"{reservation.item.name}: preparing {reservation.candidate.name}")


async def place(client: berth.Client, manifest: Manifest, prepare: Prepare = warm_up) -> None:
    """Place a Pod or Run, or its whole gang. After a failure it is still pending, so the next pass tries again."""
    item, gang = berth.ref(manifest), gang_of(manifest)
    name = gang or manifest["metadata"]["name"]
    try:
        if gang:
            holding = client.hold_group(item)
        else:
            # The policy: fill candidates in the order of their names, so that the last ones can be scaled down.
            # If none fits, leave the choice to Berth, which then tells autoscalers that the Pod is unschedulable.
            scores = await client.score(item, limit=1000)
            fitting = (row.candidate for row in scores.rows)
            holding = client.hold(item, min(fitting, key=lambda candidate: candidate.name, default=None))
        async with holding as held:
            await prepare(held.reservations)
            await held.bind()
        print(f"{name}: bound")
    except berth.BerthError as error:
        print(f"{name}: waits: {error}")


def gang_of(manifest: Manifest) -> str:
    """Return the name of the group that a Pod or Run belongs to, if any."""
    metadata = manifest["metadata"]
    marks = metadata.get("labels", {}) | metadata.get("annotations", {})
    return manifest["spec"].get("schedulingGroup", {}).get("podGroupName") or marks.get(GROUP, "")


async def pending(api: ApiClient, namespace: str) -> list[Manifest]:
    """List the marked Pods and Runs that have no place yet, as plain JSON, which has the newest fields too."""
    marked = {"namespace": namespace, "label_selector": MARK, "_preload_content": False}
    custom = CustomObjectsApi(api).list_namespaced_custom_object
    lists = {
        "Pod": partial(CoreV1Api(api).list_namespaced_pod, field_selector="spec.nodeName="),
        "Run": partial(custom, "kruntimes.io", "v1alpha1", plural="runs"),
    }
    found = []
    for kind, send in lists.items():
        try:
            async with asyncio.timeout(LIST_SECONDS), await send(**marked) as response:
                if response.status != 404:  # a cluster without kruntimes has no Runs
                    response.raise_for_status()
                    found += [{"kind": kind, **manifest} for manifest in (await response.json())["items"]]
        except (ClientError, TimeoutError) as error:  # to exit would release every place that is held
            print(f"cannot list {kind}s: {str(error) or 'no answer'}")
            return []
    return [manifest for manifest in found if manifest.get("status", {}).get("phase", "Pending") == "Pending"]


async def main(server: str, namespace: str, ca: str, token_file: str, prepare: Prepare = warm_up) -> None:
    """Run until cancelled, with one task for each item or gang, so that a slow preparation delays no other."""
    if "KUBERNETES_SERVICE_HOST" in os.environ:
        config.load_incluster_config()
    else:
        await config.load_kube_config()
    credentials = berth.tls_credentials(ca, token_file=token_file) if ca or token_file else None
    client = berth.Client(server, credentials=credentials, deadline=60)  # long enough for a failover
    placing: dict[str, asyncio.Task[None]] = {}
    async with api_client() as api, client, asyncio.TaskGroup() as tasks:
        while True:
            placing = {key: task for key, task in placing.items() if not task.done()}
            for manifest in await pending(api, namespace):
                key = gang_of(manifest) or manifest["metadata"]["uid"]
                if key not in placing:
                    placing[key] = tasks.create_task(place(client, manifest, prepare))
            await asyncio.sleep(RESYNC_SECONDS)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Place the marked Pods, Runs and gangs of a namespace.")
    parser.add_argument("--server", default="127.0.0.1:50051")
    parser.add_argument("--namespace", default="default")
    parser.add_argument("--ca", default="", help="a file with the CA of Berth's certificate")
    parser.add_argument("--token-file", default="", help="a file with a token for the audience berth")
    with suppress(KeyboardInterrupt):
        asyncio.run(main(**vars(parser.parse_args())))
