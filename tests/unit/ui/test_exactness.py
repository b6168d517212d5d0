"""Amounts, links, badges and the messages of the form mean what they say."""

import json
import random
import re
from fractions import Fraction
from html import unescape

import pytest

from berth.items import composite_pod_group
from berth.ui.cluster_map import format_share
from berth.ui.pages.what_if import link
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster
from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.pods import node_json, pod_json
from testkit.ui import gangs

POD, RUN = json.dumps(pod_json("new")), json.dumps(run("new"))
UNITS = {"": 1, "m": Fraction(1, 1000), "Ki": 2**10, "Mi": 2**20, "Gi": 2**30, "Ti": 2**40}


@pytest.fixture
def site_of(serve, tmp_path):
    def start(*objects):
        path = tmp_path / "cluster.json"
        path.write_text(json.dumps({"kind": "List", "items": objects}))
        return serve(path)

    return start


@pytest.mark.parametrize(("kind", "resource"), [("Pod", "cpu"), ("Pod", "memory"), ("Run", "cpu"), ("Run", "memory")])
def test_two_amounts_compare_as_they_are_shown(kind, resource):
    def value_of(text):
        number, unit = re.fullmatch(r"([\d.]+)(\D*)", text).groups()
        return Fraction(number) * UNITS[unit]

    rng = random.Random(1)
    for _ in range(1000):
        whole = rng.choice([2 ** rng.randrange(42), rng.randrange(10 ** rng.randrange(1, 13))])
        part = max(whole + rng.choice([-1, 0, 1]) * rng.randrange(10 ** rng.randrange(1, 10)), 0)
        shown_part, shown_whole = map(value_of, format_share(kind, resource, part, whole))
        assert (shown_part < shown_whole, shown_part > shown_whole) == (part < whole, part > whole), (part, whole)


async def test_memory_that_is_nearly_full_differs_from_full_everywhere(serve, tmp_path):
    pod = runtime_pod(capacity={"runs": 2, "memory": "15524Mi"})
    site = await serve(Cluster(tmp_path, pod, run(on=pod, requests={"memory": "15500Mi"})).path)
    text = await site.text("/?kind=Run&resource=memory&name=p1&in=ns")
    assert text.count("15500Mi/15524Mi") == 3  # the details, the pool and the tile


@pytest.mark.parametrize("is_reached", [True, False], ids=["tried in each zone", "not tried in the first zone"])
async def test_a_child_lists_its_racks_of_every_zone(site_of, is_reached):
    objects = gangs.nested()
    want = [("a", "a1"), ("a", "a2"), ("b", "b1"), ("b", "b2")]
    if not is_reached:
        next(each for each in objects if each["kind"] == "Pod")["spec"]["nodeSelector"] = {"zone": "b"}
        want = want[2:]
    site = await site_of(*objects)
    plan = await site.source.client.plan_group(composite_pod_group("training", namespace="ns"))
    assert [(*each.within, each.value) for each in plan.root.children[1].domains] == want
    assert re.search(r"workers Unschedulable PodGroup, .* b1 in b 8 of 9", await site.text("/podgroups/ns/driver"))


async def test_a_child_lists_only_its_racks_of_the_chosen_zone(site_of):
    site = await site_of(*gangs.nested(), node_json("large", cpu="20", labels={"zone": "b", "rack": "b3"}))
    plan = await site.source.client.plan_group(composite_pod_group("training", namespace="ns"))
    assert [each.value for each in plan.root.children[1].domains] == ["b1", "b2", "b3"]


async def test_a_child_that_fits_in_a_later_zone_is_not_unschedulable(site_of):
    objects = gangs.nested()
    next(each for each in objects if each["kind"] == "Pod")["spec"]["nodeSelector"] = {"zone": "b"}
    objects = [each for each in objects if each["kind"] != "CompositePodGroup"]
    small = [pod_group("eval", 1, parent="training", key="rack"), member_pod("eval", "eval")]
    site = await site_of(*objects, composite("training", 3, key="zone"), *small)
    text = await site.text("/podgroups/ns/driver")
    assert re.findall(r"(eval|workers) (Unschedulable|Waits for its parent) PodGroup", text) == [
        ("eval", "Waits for its parent"),
        ("workers", "Unschedulable"),
    ]


async def test_a_rack_with_an_empty_name_is_not_called_chosen(site_of):
    objects = gangs.nested()
    objects[0]["metadata"]["labels"]["rack"] = ""
    assert "chosen" not in await (await site_of(*objects)).text("/podgroups/ns/workers")


async def test_an_item_that_has_ended_has_its_phase_as_its_badge(site_of):
    styles = {"Succeeded": "good", "Failed": "bad", "Timeout": "bad", "Cancelled": "idle"}
    site = await site_of(runtime_pod(), *(run(phase.lower(), phase=phase) for phase in styles))
    for phase, style in styles.items():
        assert f'"badge {style}">{phase}<' in await site.html(f"/runs/ns/{phase.lower()}")


@pytest.mark.costly
async def test_the_what_if_answers_in_the_words_of_its_form(site_of):
    site = await site_of(node_json("n1"), node_json("n2"), runtime_pod())
    for form, phrase in (
        ({"drain": "node/n1, n1"}, "Drained"),
        ({"manifest": POD, "add": "1", "like": "node/n2"}, "n2-new-1"),
        ({"manifest": POD, "add": "Auto"}, "nothing needs to be added"),
        ({"drain": "node/gone"}, "Drain Nodes: there is no Node gone."),
        ({"drain": "x" * 300}, "Drain Nodes: must have at most 253"),
        ({"drain": " ".join(map(str, range(200)))}, "Drain Nodes: must have 0 to 100"),
        ({"manifest": POD, "add": "1", "like": "gone"}, "Copies of Node: there is no Node gone."),
        ({"manifest": POD, "add": "1", "like": "x" * 300}, "Copies of Node: must have at most 253"),
        ({"manifest": POD, "like": "n1"}, "Add Nodes: write a number"),
        ({"manifest": POD, "add": "5001"}, "Add Nodes: write a number up to 5000"),
        ({"manifest": POD, "namespace": "My Team"}, "Namespace: write"),
        ({"manifest": RUN, "add": "auto"}, "Add Nodes: a Run is placed on a Runtime Pod"),
        ({"manifest": RUN, "add": "2", "drain": "n1"}, "Copies of Node: name the Node"),
        ({"manifest": "{apiVersion: a.io/v1, kind: Foo, metadata: {name: x}}"}, "Foo/x: skipped, but it may create"),
        ({"manifest": "{apiVersion: v1, kind: Secret, metadata: {name: x}}"}, "need no capacity: Secret."),
        ({"manifest": "# only a comment"}, "this manifest: "),
    ):
        text = await site.text(link(form))
        assert phrase in text, text
        assert not re.search(r"changes\[|--kinds|node/node", text), text


@pytest.mark.costly
@pytest.mark.parametrize(
    ("start", "target", "tab"),
    [
        pytest.param("/runs?", "/runs/ns/", "Runs", id="a Run from Runs"),
        pytest.param("/waiting?", "/runs/ns/", "Waiting", id="a Run from Waiting"),
        pytest.param("/waiting?", "/pods/ns/", "Waiting", id="a Pod from Waiting"),
        pytest.param("/?name=n1&", "/pods/ns/", "Cluster", id="a Pod from its Node"),
        pytest.param("/groups?", "/podgroups/ns/", "Groups", id="a group from Groups"),
    ],
)
async def test_an_object_keeps_the_tab_and_the_namespace(site_of, start, target, tab):
    site = await site_of(*gangs.nested(), pod_json("placed", on="n1"), run(runtime="missing"))
    for namespace in ("", "namespace=ns"):
        path = unescape(re.search(f'href="[.]({target}[^"]*)"', await site.html(start + namespace))[1])
        tabs = re.search(r'<nav aria-label="Pages">.*?</nav>', await site.html(path), re.DOTALL)[0]
        assert f'aria-current="page">{tab}<' in tabs
        assert set(re.findall(r'href="[^"?]*\??([^"]*)"', tabs)) == {namespace}


@pytest.mark.costly
async def test_spaces_around_a_filter_are_ignored(serve):
    site = await serve()
    for path in ("/?search=worker-1", "/runs?runtime=python", "/waiting?namespace=shop", "/groups?namespace=lab"):
        plain, padded = [await site.text(each) for each in (path, path.replace("=", "=+") + "+")]
        assert plain.partition("Reload")[2] == padded.partition("Reload")[2]
