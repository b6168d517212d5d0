"""What the pages say, without a browser."""

import json
import random
import re
import zlib
from base64 import urlsafe_b64encode
from io import BytesIO
from urllib.parse import urlencode, urljoin

import grpc
import pytest
from aiohttp import BytesIOPayload

from berth import listing
from berth.errors import BerthError
from berth.items import pod, pod_group
from berth.ui.pages.what_if import link
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster
from testkit.objects.manifests import node_manifest
from testkit.paths import ROOT
from testkit.ui import racks

SAYS = {
    "/": ("rack-a1", "worker-2 5/4 Overcommitted"),
    "/?by=topology.kubernetes.io/zone&resource=memory": ("zone-a 36Gi of 48Gi free",),
    "/?by=disk&domain=(none)": ("Without the label", "Nodes 5"),
    "/?search=nothing": ("None matches these filters",),
    "/?kind=Run&resource=gpu&by=topology.example.com/rack&namespace=lab": ("rack-a1 6 of 8 free",),
    "/?kind=Run&name=gpu-4&in=data": ("gpu-4 RuntimePodNotReady", "disk=ssd"),
    "/waiting?namespace=none": ("There are no Pods or Runs in namespace none.",),
    "/waiting": ("Pods and 61 Runs Pending", "shop/ forecast 3m45s", "It would fit on worker-", "36 more"),
    "/waiting?cause=gone": ("Nothing waits for this cause",),
    "/pods/shop/forecast": ("pod/forecast is Pending: it requests 32 cpu", "with requests of at most"),
    "/pods/shop/web-1": ("worker-4 chosen", "Weighted scores"),
    "/pods/shop/web-0": ("Assigned",),
    "/runs/lab/solver-1": ("member of", "rack-a1 lacks 1 member"),
    "/groups": ("lab/ solver PodGroup",),
    "/groups?namespace=shop": ("No groups",),
    "/podgroups/lab/solver": ("rack-a1 3 of 4", "needs 8 gpu, has 6 free", "Nearest domains"),
    "/what-if": ("Would it fit?",),
    "/what-if?drain=worker-1": ("worker-1 2/4 Drained", "+1"),
    "/runs?namespace=data&runtime=python": ("new-operator python task Pending", "python task Running python-1"),
    "/runs?namespace=data&runtime=unknown": ("No Runs",),
    "/reservations": ("No reservations",),
    "/decisions": ("Only a running Berth server makes decisions",),
}


@pytest.mark.costly
async def test_each_page(serve):
    site = await serve()
    for path, phrases in SAYS.items():
        text = await site.text(path)
        assert [each for each in phrases if each not in text] == [], (path, text)


@pytest.mark.slow
async def test_each_link_leads_to_a_page(serve):
    site = await serve()
    links = set()
    for path in SAYS:
        found = re.findall(r'href="([./][^"]*)"', await site.html(path))
        links |= {urljoin(path, each.replace("&amp;", "&")) for each in found}
    assert len(links) > 50
    for each in sorted(links):
        await site.html(each)


@pytest.mark.costly
async def test_a_cause_lists_all_its_items(serve):
    site = await serve()
    (path,) = re.findall(r'href="([^"]*)">36 more', await site.html("/waiting"))
    assert (await site.html(path)).count('href="./runs/') == 41


@pytest.mark.costly
async def test_the_card_of_a_pool_has_one_total(serve, tmp_path):
    ready = runtime_pod(capacity={"runs": 4})
    unready = runtime_pod("p2", ready="False", capacity={"runs": 8})
    site = await serve(Cluster(tmp_path, ready, unready, run(on=ready)).path)
    assert "3 of 4 free, 8 more unavailable Use runs 1/4" in await site.text("/?kind=Run")
    for grouping in ("(runtime)", "(node)", "(nothing)"):
        text = await site.text(f"/?kind=Run&by={grouping}")
        assert "Free runs 3 of 4" in text
        assert "3 of 4 free" in text


@pytest.mark.costly
async def test_the_page_of_a_failed_run_has_its_message(serve, tmp_path):
    site = await serve(Cluster(tmp_path, run(phase="Failed", status={"message": "exit status <b>7"})).path)
    assert "Its status says: exit status <b>7" in await site.text("/runs/ns/a")


@pytest.mark.costly
@pytest.mark.parametrize(("by", "want_pods"), [("(node)", ["p1"]), ("(runtime)", ["p1", "p2"])], ids=["same", "other"])
async def test_the_form_of_the_map_keeps_the_domain_unless_the_grouping_changes(serve, tmp_path, by, want_pods):
    site = await serve(Cluster(tmp_path, runtime_pod(node="n1"), runtime_pod("p2", node="n2")).path)
    hidden = re.findall(
        r'type="hidden" name="(\w+)" value="([^"]*)"', await site.html("/?kind=Run&by=(node)&domain=n1")
    )
    html = await site.html("/?" + urlencode(dict(hidden) | {"by": by, "resource": "runs"}))
    assert re.findall(r'<span class="name">(\w+)', html) == want_pods


@pytest.mark.costly
async def test_the_pages_of_a_busy_pool(serve, tmp_path):
    draining = runtime_pod(capacity={"runs": 0})
    waiting = [run(f"r{number:02}", runtime="go") for number in range(60)]
    site = await serve(Cluster(tmp_path, draining, run("z", on=draining), *waiting).path)

    cards = await site.text("/?kind=Run")
    assert "Closed to new Runs Use runs 1/1 Pods 1 (1 Draining)" in cards
    assert "No Runtime Pods Waiting 60 Runs , up to 59s Lacks about 30 Pods" in cards
    assert "Wait for the end of 1 Run" in await site.text("/?kind=Run&name=p1&in=ns")
    for query, want in {"": ("z", 50), "page=2": ("r49", 11), "phase=Running": ("z", 1)}.items():
        names = re.findall(r'href="./runs/ns/(\w+)"', await site.html(f"/runs?{query}"))
        assert (names[0], len(names)) == want


@pytest.mark.costly
async def test_the_example_is_a_run_if_pods_are_off(serve, tmp_path):
    site = await serve(Cluster(tmp_path, runtime_pod(runtime="1e3")).path)
    del (await site.source.info()).counts["pods"]
    (path,) = re.findall(r'href="([^"]*)">Try an example', await site.html("/what-if"))
    assert "(1 of 1 Run" in await site.text(path)


async def test_errors_have_a_page(serve):
    site = await serve()
    for path, status, phrase in (
        ("/pods/shop/none", 404, "no Pod none"),
        ("/podgroups/lab/none", 404, "no PodGroup lab/none"),
        ("/elsewhere", 404, "no page"),
        ("/waiting?selector=%3D%3D(", 400, "Labels"),
    ):
        assert phrase in await site.text(path, status)


async def test_a_tree_shows_the_domains_of_each_group(serve):
    text = await (await serve(ROOT / "examples" / "groups.yaml")).text("/podgroups/default/training-workers")
    assert "9 members would be placed in zone b" in text
    assert "b1 in b chosen 8 of 8" in text
    assert "b2 in b 1 of 8" in text


@pytest.mark.costly
async def test_the_preview_of_a_preemption_is_shown_once(serve):
    cluster = ROOT / "examples" / "full-cluster.yaml"
    site = await serve(cluster)
    waiting = (await site.source.client.list_pods(phases=["Pending"])).pods
    groups = (await site.source.client.list_groups()).groups
    subjects = [("pods", each.key, pod) for each in waiting] + [("podgroups", each.key, pod_group) for each in groups]
    seen = set()
    for kind, key, named in subjects:
        preview = await site.source.client.preview_preemption(named(key.name, namespace=key.namespace))
        if preview.victims:
            seen.add(kind)
            text = await site.text(f"/{kind}/{key.namespace}/{key.name}")
            assert text.count(preview.message) == 1
            assert all(f"{each.name} {each.candidate} {each.priority}" in text for each in preview.victims)
            assert all(f"Breaks a budget {each.namespace}/{each.name}" in text for each in preview.broken_budgets)
    assert seen == {"pods", "podgroups"}


async def test_a_dump_gives_the_same_map(serve, tmp_path):
    site = await serve(racks.write(tmp_path / "racks.json"))
    dump = tmp_path / "dump.json"
    dump.write_text("".join([each.chunk async for each in site.source.client.dump()]))
    maps = [(await each.text("/")).partition("Group by")[2] for each in (site, await serve(dump))]
    assert maps[0] == maps[1]
    assert "rack-a2 Fragmented 15 of 48 free at most 4 on one Node" in maps[0]
    assert "Fragmented 2 of 8 racks" in maps[0]


async def test_reserved_and_unavailable_nodes_are_marked(serve, tmp_path):
    def tainted_node(name, *keys, **spec):
        taints = [{"key": key, "effect": "NoSchedule"} for key in keys]
        return node_manifest(name, 4, memory="", pods="9", taints=taints, **spec)

    container = {"name": "c", "resources": {"requests": {"cpu": "3"}}}
    objects = [
        *(
            tainted_node("a"),
            tainted_node("b", unschedulable=True),
            tainted_node("c", "gpu", "node.kubernetes.io/not-ready"),
            tainted_node("d", "gpu"),
        ),
        {
            "kind": "Pod",
            "metadata": {"name": "p", "uid": "p"},
            "spec": {"schedulerName": "berth", "containers": [container]},
        },
    ]
    path = tmp_path / "cluster.json"
    path.write_text("\n".join(json.dumps({"apiVersion": "v1", **each}) for each in objects))
    site = await serve(path)
    await site.source.client.plan(pod("p", uid="p"))
    text = await site.text("/?name=a")
    assert "5 of 16 free at most 4 on one Node a 0 +3 /4 b 0/4 Cordoned c 0/4 NotReady d 0/4" in text
    assert "default/p held: cpu=3" in text
    assert "pods=1" not in text


async def test_the_map_needs_only_the_right_to_list_candidates(serve, monkeypatch):
    site = await serve()

    def refuse(*_, **__):
        raise BerthError(grpc.StatusCode.PERMISSION_DENIED, "you may not", reason="PERMISSION_DENIED")

    for call in ("dump", "filter", "list_reservations", "explain_pending"):
        monkeypatch.setattr(site.source.client, call, refuse)
    text = await site.text("/")
    for phrase in ("rack-b1", "worker-6", "Not shown: reservations"):
        assert phrase in text
    assert "Namespace Labels Apply Permission denied You may not" in await site.text("/waiting", 403)


@pytest.mark.parametrize("reason", ["PERMISSION_DENIED", "NO_LEADER"])
async def test_the_waiting_page_needs_no_preview(serve, monkeypatch, reason):
    site = await serve()

    def refuse(*_, **__):
        raise BerthError(grpc.StatusCode.UNAVAILABLE, "not now", reason=reason)

    monkeypatch.setattr(site.source.client, "preview_preemption", refuse)
    assert (await site.text("/waiting")).count("Not shown: previews of preemption") == 1


async def test_a_what_if_adds_nodes_and_changes_nothing(serve, tmp_path):
    site = await serve(racks.write(tmp_path / "racks.json"))
    before = await site.source.client.server_info()
    text = await site.text("/what-if", form={"manifest": racks.JOB, "add": "auto", "like": "gpu-b2-1"})
    assert "add 2 like gpu-b2-1" in text
    assert "gpu-b2-6 8/8 gpu-b2-1-new-1 0/8 +1 New" in text
    assert (await site.source.client.server_info()).generation == before.generation


async def test_a_manifest_that_is_too_long_for_a_link_is_answered(serve):
    run = (ROOT / "examples" / "run.yaml").read_text()
    form = {"manifest": f"# {random.Random(1).randbytes(50_000).hex()}\n{run}"}
    assert link(form) == ""
    assert re.search(r"1 of 1 workload fits.*Runtime Pods.*\+1", await (await serve()).text("/what-if", form=form))


@pytest.mark.parametrize("like", ["", "worker-2"], ids=["the most common", "a named one"])
async def test_a_what_if_says_which_node_it_has_copied(serve, like):
    text = await (await serve()).text(link({"manifest": racks.JOB, "add": "1", "like": like}))
    copied = re.search(r"; added 1 like (\S+)", text)[1]
    assert like in ("", copied)


@pytest.mark.parametrize(
    ("metadata", "namespace", "runtime", "want_hint", "want_replicas"),
    [
        pytest.param("{name: r}", "", "python", True, False, id="no namespace"),
        pytest.param("{name: r}", "data", "python", False, False, id="the right one in the form"),
        pytest.param("{name: r}", "shop", "python", False, True, id="another in the form"),
        pytest.param("{name: r, namespace: shop}", "", "python", False, True, id="another in the manifest"),
        pytest.param("{name: r}", "", "cobol", False, True, id="a Runtime without any Pods"),
    ],
)
async def test_a_run_without_a_namespace_is_led_to_its_runtime(
    serve, metadata, namespace, runtime, want_hint, want_replicas
):
    manifest = f"{{kind: Run, metadata: {metadata}, spec: {{runtime: {runtime}}}}}"
    text = await (await serve()).text(link({"manifest": manifest, "namespace": namespace}))
    assert ("Runtime python has Pods in data" in text, "spec.replicas" in text) == (want_hint, want_replicas)
    assert ("The bars show" in text) == (namespace == "data")


async def test_the_phase_in_a_link_has_any_case_or_is_refused(serve):
    site = await serve()
    assert await site.text("/runs?phase=pending") == await site.text("/runs?phase=Pending")
    assert "<option selected>Pending" in await site.html("/runs?phase=pending")
    assert "is one of Scheduled" in await site.text("/runs?phase=waiting", 400)


async def test_a_bad_what_if_keeps_the_form_and_names_the_problem(serve):
    site = await serve()
    bomb = urlsafe_b64encode(zlib.compress(b" " * 2**22)).decode()
    for path, phrase in (
        (link({"manifest": "a: [b"}), "a: [b Add Nodes"),
        (link({"manifest": "a: [b"}), "Cannot simulate this manifest:"),
        (link({"manifest": ""}), "There is nothing to place"),
        (link({"manifest": racks.JOB, "add": "many"}), "write a number"),
        (link({"manifest": racks.JOB, "add": "1", "like": "gone"}), "gone"),
        (link({"manifest": racks.JOB})[:-12], "incomplete"),
        ("/what-if?m=%C3%A9", "incomplete"),
        (f"/what-if?m={bomb}", "too large"),
        ("/what-if?drain=gone", "gone"),
        ("/what-if?drain=a%3Db", "no Node a=b"),
    ):
        text = await site.text(path)
        assert "Cannot simulate this" in text, path
        assert phrase in text, text
    form = BytesIOPayload(BytesIO(b"manifest=" + b"x" * (2**20 + 1)), content_type="application/x-www-form-urlencoded")
    assert "larger than 1 MiB" in await site.text("/what-if", form=form)


@pytest.mark.parametrize("is_upload", [False, True], ids=["pasted", "uploaded"])
async def test_a_form_too_large_to_receive_names_the_limit(serve, is_upload):
    body = BytesIO(b"manifest=" + b"x" * 4 * 2**20)
    form = {"manifest": body} if is_upload else BytesIOPayload(body, content_type="application/x-www-form-urlencoded")
    assert "larger than 1 MiB. Use `berth simulate -f`" in await (await serve()).text("/what-if", 413, form)


@pytest.mark.parametrize("method", ["PUT", "DELETE", "POST"])
async def test_other_methods_are_refused(serve, method):
    site = await serve()
    async with site.http.request(method, f"{site.pages}/") as response:
        assert response.status == 405


@pytest.mark.costly
async def test_a_reservation_is_listed(serve):
    site = await serve()
    (web,) = [each async for each in listing.pods(site.source.client, namespace="shop", names=["web-1"])]
    await site.source.client.plan(pod("web-1", namespace="shop", uid=web.key.uid))
    assert re.search(r"shop/ web-1 Pod worker-4 Held \S+ \d+s", await site.text("/reservations"))
