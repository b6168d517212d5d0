"""`berth ui` on a real API server: as a snapshot, live with TLS and limited rights, and through a failover."""

import asyncio
import json
import signal
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest
import trustme

from berth_server.auth import rights
from testkit.cluster.api import admin
from testkit.cluster.creating import create_node, create_pod
from testkit.cluster.identities import add_account, token_of
from testkit.cluster.kruntimes import add_pod, beating, run_manifest
from testkit.cluster.listing_users import kubeconfig_of
from testkit.cluster.replicas import Pair
from testkit.e2e.process import process
from testkit.ui.browser import chromium, ui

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


async def test_a_snapshot_with_the_rights_of_one_namespace(new_cluster):
    cluster = new_cluster()
    own = "shop"
    async with admin(cluster) as api:
        await api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": own}})
        other = await api.new_namespace()
        pod = await add_pod(api, own, "own-pod", {"runs": 1})
        await api.create(run_manifest(own, "mine"))
        await api.create(run_manifest(other, "theirs"))
    kubeconfig = kubeconfig_of(cluster, in_shop=["pods", "runs"])

    def visit():
        flags = "--cluster", "kubernetes", "--kubeconfig", kubeconfig, "--timeout", "60s"
        with ui("ui", *flags) as served, chromium() as browser:
            browser.open(served, "/runs")
            assert "nodes" in browser.text(".note").lower()
            assert browser.texts("#runs .subject") == [f"{own}/mine"]
            browser.click(f"{own}/mine")
            assert "own-pod" in browser.text()
            for tab in ("Cluster", "Waiting", "What if"):
                browser.click(tab)
                assert (browser.text("h1"), "theirs" in browser.text()) == (tab, False)

            cluster.call("POST", f"/apis/kruntimes.io/v1alpha1/namespaces/{own}/runs", run_manifest(own, "new"))
            browser.driver.find_element("name", "manifest").send_keys(json.dumps(run_manifest(own, "tried")))
            browser.click("Reload")
            browser.click("Simulate")
            assert f"Run {own}/tried: fits" in browser.text(".outcome")
            browser.click("Runs")
            assert sorted(browser.texts("#runs .subject")) == [f"{own}/mine", f"{own}/new"]
            assert browser.errors() == []

    async with admin(cluster) as api, beating(api, [pod]):
        await asyncio.to_thread(visit)


async def test_a_tenant_sees_its_namespace_over_tls_and_learns_what_is_hidden(shared_cluster, tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(ca := tmp_path / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pair := tmp_path / "berth.pem")
    token = tmp_path / "token"
    async with admin(shared_cluster) as api:
        own, other = await api.new_namespace(), await api.new_namespace()
        await create_node(api, "hidden-node", "2")
        await add_pod(api, own, "full-pod", {"runs": 0})
        await api.create(run_manifest(own, "mine"))
        await api.create(run_manifest(other, "theirs"))
        granted = [right.within(own) for right in (rights.READ, rights.ITEMS, rights.CANDIDATES)]
        token.write_text(await token_of(api, await add_account(api, own, "tenant", granted), "berth"))
    says = {
        "/": "If you have rights in one namespace",
        "/waiting": "Permission denied",
        f"/waiting?namespace={own}": f"{own}/mine",
        f"/runs?namespace={own}": f"{own}/mine",
        f"/runs/{own}/mine": "Status: Pending",
        f"/groups?namespace={own}": "No groups",
        f"/?namespace={own}": "full-pod",
        f"/reservations?namespace={own}": "Permission denied",
        f"/decisions?namespace={own}": "Permission denied",
        f"/runs?namespace={other}": "Permission denied",
        f"/runs/{other}/theirs": "Permission denied",
    }

    def visit(address):
        credentials = {"BERTH_CA_FILE": str(ca), "BERTH_TOKEN_FILE": str(token)}
        with ui("ui", "--server", address, "--timeout", "60s", **credentials) as served, chromium() as browser:
            for path, phrase in says.items():
                browser.open(served, path)
                assert phrase in browser.text(), path
                assert f"{other}/theirs" not in browser.text(), path
                assert "hidden-node" not in browser.text(), path

            # The first page is refused, and its form leads to the tenant's namespace, which the other tabs then keep.
            browser.open(served)
            browser.driver.find_element("name", "namespace").send_keys(own)
            browser.click("Apply")
            browser.click("Waiting")
            assert "Not shown: queue positions" in browser.text()
            browser.click(f"{own}/mine")
            browser.click("Runs")
            assert f"{own}/mine" in browser.text()
            browser.click("What if")
            browser.click("Try an example")
            assert f"Deployment {own}/web" in browser.text(".outcome")
            assert "Not shown: the map" in browser.text()

    (config := tmp_path / "config.yaml").write_text("kinds: {pod: {mode: read}}")
    flags = ("--config", str(config), "--auth", "kubernetes", "--tls-cert-file", str(pair), "--tls-key-file", str(pair))
    flags += ("--driver", "off", "--leader-elect", "off", "--metrics-listen", "off", "--listen", "127.0.0.1:0")
    with process("--kubeconfig", str(shared_cluster.kubeconfig()), *flags) as server:
        await asyncio.to_thread(visit, server.until_serving())


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL], ids=["stopped", "killed"])
async def test_an_open_page_follows_the_cluster_through_a_failover(shared_cluster, ending):
    def watch(pair, namespace):
        """This runs in a thread, because the event loop carries the replicas' requests."""

        def until_decided(name):
            runs = f"/apis/kruntimes.io/v1alpha1/namespaces/{namespace}/runs"
            shared_cluster.call("POST", runs, run_manifest(namespace, name))
            browser.until(lambda: f"{name} Run Reserved on p" in browser.text())

        standby = pair.follower.process
        with ui("ui", "--server", standby.listen[0], "-n", namespace) as served, chromium() as browser:
            browser.open(served, "/decisions")
            browser.driver.execute_script("window.isSamePage = true")
            until_decided("before")
            pair.leader.process.signal(ending)
            if ending == signal.SIGKILL:  # its Lease lasts, so the page has no leader for a while
                browser.until(lambda: "is a standby" in browser.text("#offline"))
                assert "before" in browser.text(".stale")
            standby.until("leading")
            until_decided("after")

            assert "the leader changed" in browser.text()
            assert browser.text("#offline") == ""
            assert browser.driver.execute_script("return window.isSamePage")
            browser.open(served, "/runs")
            browser.until(lambda: browser.texts("#runs .badge") == ["Scheduled", "Scheduled"])

    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        pod = await add_pod(api, namespace, "p", {"runs": 2})
        async with beating(api, [pod]), Pair(shared_cluster, "--lease-namespace", namespace) as pair:
            await asyncio.to_thread(watch, pair, namespace)
