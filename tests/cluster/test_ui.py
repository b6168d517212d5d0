"""`berth ui --cluster kubernetes` on a real API server, without a Berth server."""

import asyncio
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest

from testkit.cluster.api import admin
from testkit.cluster.creating import create_node, create_pod
from testkit.ui.browser import ui

pytestmark = pytest.mark.cluster


def pages(kubeconfig, *paths):
    browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
    with ui("ui", "--kubeconfig", str(kubeconfig), "--timeout", "60s") as served:
        found = []
        for path in paths:
            with browser.open(served.url_of(path)) as response:
                found.append(response.read().decode())
        return found


async def test_a_snapshot_is_shown(bare_cluster):
    async with admin(bare_cluster) as api:
        namespace = await api.new_namespace()
        await create_node(api, "ready", "2")
        # The API server gives a new Node the not-ready taint.
        await api.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "new", "labels": {"rack": "r7"}}})
        await create_pod(api, namespace, "large", "3", scheduler="default-scheduler")
    # With nothing but the token, "/" leads to what waits.
    paths = ("/?resource=cpu", "/waiting", f"/pods/{namespace}/large", "/groups", "/decisions")
    cluster, waiting, item, groups, decisions = await asyncio.to_thread(pages, bare_cluster.kubeconfig(), *paths)
    assert all(each in cluster for each in (">Reload<", ">r7<", ">NotReady<"))
    assert "insufficient cpu" in waiting
    assert "cpu: needs 3, 2 free" in item
    assert "No groups" in groups or "Groups are off" in groups
    assert "Only a running Berth server" in decisions
