"""Support bundles, `kubectl cluster-info dump`, and merging. Each test runs with and without `split`."""

import json
from pathlib import Path

import pytest
import yaml

from berth_server.kube.memory import bundles
from berth_server.kube.memory.bundles import LoadReporter
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.manifests import load_cluster
from testkit.files.loading import SERVER_SCHEME, whole


def thing(name, kind="", **metadata):
    return {"metadata": {"name": name, **metadata}} | ({"kind": kind} if kind else {})


def listed(kind, *items):
    return {"apiVersion": "v1", "items": list(items), "kind": f"{kind}List"}


@pytest.fixture(params=["split", "parsed"])
def load(request, tmp_path, monkeypatch):
    """Write files, and return the objects and the notes of the sources, by default of the whole folder."""
    monkeypatch.chdir(tmp_path)
    if request.param == "parsed":
        monkeypatch.setattr(bundles, "split", lambda *_: None)

    def write_and_load(files, *sources):
        for name, content in files.items():
            Path(name).parent.mkdir(parents=True, exist_ok=True)
            text = content if isinstance(content, str | bytes) else json.dumps(content, indent=4)
            Path(name).write_bytes(text.encode() if isinstance(text, str) else text)
        notes = []
        first, *more = sources or ["."]
        loaded = load_cluster(first, SERVER_SCHEME, *more, reporter=LoadReporter(note=notes.append))
        return whole(loaded).objects, notes

    return write_and_load


def titles(objects):
    return [f"{each['kind']}/{each['metadata']['name']}" for each in objects]


def test_a_support_bundle(load):
    """Newer bundles have typed lists, and older ones arrays of objects without a kind."""
    run = thing("r", "Run", uid="r")
    objects, notes = load(
        {
            "analysis.json": [{"name": "check", "severity": "debug"}],
            "cluster-info/cluster_version.json": {"info": {"major": "1"}},
            "cluster-resources/custom-resources/runs.kruntimes.io/default.json": [run],
            "cluster-resources/custom-resources/runs.kruntimes.io/default.yaml": yaml.safe_dump([run]),
            "cluster-resources/nodes.json": listed("Node", thing("n")),
            "cluster-resources/pods-errors.json": ["forbidden"],
            "cluster-resources/pods/default.json": [thing("p")],
            "cluster-resources/pods/logs/default/p/c.log": "kind: Pod",
            "cluster-resources/pvcs/default.json": {"metadata": {}, "items": [thing("c")]},
            "cluster-resources/pvs.json": [],
            "cluster-resources/resources.json": [{"kind": "APIResourceList", "resources": [{"kind": "Pod"}]}],
            "empty.json": "",
            "status.json": "<html>",
            "version.yaml": "apiVersion: troubleshoot.sh/v1beta2\nkind: SupportBundle\nspec: {}",
        }
    )
    assert titles(objects) == ["Run/r", "Node/n", "Pod/p", "PersistentVolumeClaim/c"]
    first = "cluster-resources/pods/logs/default/p/c.log, analysis.json, cluster-info/cluster_version.json"
    assert notes == [f"skipped 8 files that are not Kubernetes objects: {first} and 5 more"]


@pytest.mark.parametrize("kind", [[], {}, ["Pod"], {"a": "b"}, 0, False, None, ""], ids=repr)
def test_a_nameless_document_without_a_proper_kind_is_skipped(load, kind):
    """The path implies the kind Pod, but nothing in the document suggests an object."""
    path = "cluster-resources/pods/default.json"
    objects, notes = load({path: {"kind": kind}, "node.json": thing("n", "Node")})
    assert titles(objects) == ["Node/n"]
    assert notes == [f"skipped 1 file that is not Kubernetes objects: {path}"]


@pytest.mark.parametrize(("namespaces", "warned"), [("default kube-system", True), ("a default kube-system", False)])
def test_a_cluster_info_folder(load, namespaces, warned):
    files = {"nodes.json": listed("Node", thing("n"))}
    for each in namespaces.split():
        files[f"{each}/pods.json"] = listed("Pod", thing("p", namespace=each))
        files[f"{each}/replication-controllers.json"] = listed("ReplicationController")
    objects, notes = load(files)
    assert titles(objects).count("Pod/p") == len(namespaces.split())
    assert ["--all-namespaces" in each for each in notes] == [True] * warned


@pytest.mark.parametrize("log", ["", '{"kind": "Pod"}\n---\n', "no line end"])
@pytest.mark.parametrize(("encoding", "line_end"), [("utf-8", "\n"), ("utf-16", "\r\n")])
def test_cluster_info_on_standard_output(load, log, encoding, line_end):
    logs = f"==== START logs for container c of pod a/p ====\n{log}==== END logs for container c of pod a/p ====\n"
    text = f"{json.dumps(listed('Pod', thing('p')), indent=4)}\n{logs}{json.dumps(listed('Pod', thing('q')))}\n"
    data = text.replace("\n", line_end).encode(encoding)
    assert titles(load({"dump": data}, "dump")[0]) == ["Pod/p", "Pod/q"]


def test_cluster_info_of_an_old_kubectl(load):
    """Its lists and objects have no kind."""
    links = {"n": "/api/v1/nodes", "e": "/api/v1/namespaces/a/events", "p": "/api/v1/namespaces/a/pods"}
    links |= {"d": "/apis/extensions/v1beta1/namespaces/a/daemonsets", "disk": "/apis/example.com/v1/nodes"}
    lists = [json.dumps({"metadata": {"selfLink": link}, "items": [thing(name)]}) for name, link in links.items()]
    text = "\n".join([*lists, "Cluster info dumped to standard output\n"])
    assert titles(load({"dump": text}, "dump")[0]) == ["Node/n", "Event/e", "Pod/p", "DaemonSet/d"]
    assert titles(load({"old/a/pods.json": {"metadata": {}, "items": [thing("p")]}}, "old")[0]) == ["Pod/p"]


NODE = "apiVersion: v1\nkind: Node\nmetadata: {name: n1}\n"
REDACTED = "metadata:\n  name: x\n  ownerReferences:\n  - apiVersion: v1\n    kind: Node\nip: ***HIDDEN***\n"


def redacted(api_version, kind):
    return f"apiVersion: {api_version}\nkind: {kind}\n{REDACTED}"


def as_item(document):
    return "- " + document.rstrip().replace("\n", "\n  ") + "\n"


DISK, POD = redacted("example.com/v1", "Disk"), redacted("v1", "Pod")
UNNEEDED = {
    "no-name": json.dumps({"apiVersion": "a.k8s.io/v2", "kind": "DiscoveryList", "items": [{"metadata": {}}]}),
    "time": json.dumps(listed("Event", thing("e", creationTimestamp="***HIDDEN***"))),
    "redacted": DISK,
    "array": as_item(DISK) * 2,
    "list": f"apiVersion: v1\nitems:\n{as_item(DISK)}kind: List\n",
    "typed-list": f"apiVersion: v1\nitems:\n{as_item(redacted('v1', 'Event'))}kind: EventList\n",
    "node-of-another-group": redacted("longhorn.io/v1", "Node"),
    "among-others": f"{DISK}---\n{NODE}",
    "json": json.dumps(thing("d", "Disk", ownerReferences=[{"kind": "Pod"}]), indent=2).replace('"d"', "***"),
}
NEEDED = {
    "redacted": POD,
    "array": as_item(DISK) + as_item(POD),
    "flow": as_item(DISK) + "- {kind: Pod}",
    "list": f"apiVersion: v1\nitems:\n{as_item(DISK)}{as_item(POD)}kind: List\n",
    "truncated-list": f"apiVersion: v1\nitems:\n{as_item(DISK)}",
    "truncated-after-its-kind": f"apiVersion: v1\nkind: List\nitems:\n{as_item(DISK)}",
    "truncated-in-its-kind": "apiVersion: v1\nitems: []\nkind: PodL",
    "misspelled-list": json.dumps(listed("Pod", thing("p")) | {"kind": "podlist"}),
    "truncated-documents": f"{NODE}---\n{DISK}",
    "no-separator": DISK + POD,
    "class": redacted("scheduling.k8s.io/v1", "PriorityClass"),
}


@pytest.mark.parametrize("sources", [["."], ["a.yaml", "b.yaml"]], ids=["folder", "named"])
@pytest.mark.parametrize("text", UNNEEDED.values(), ids=UNNEEDED)
def test_damage_in_a_part_that_is_not_needed_is_a_note(load, text, sources):
    objects, notes = load({"a.yaml": text, "b.yaml": NODE}, *sources)
    assert titles(objects) == ["Node/n1"]
    assert [note.startswith("skipped 1 damaged object that Berth does not need: a.yaml") for note in notes] == [True]


@pytest.mark.parametrize("text", NEEDED.values(), ids=NEEDED)
def test_damage_in_a_part_that_may_be_needed_is_an_error(load, text):
    with pytest.raises(ManifestError, match=r"^a\.yaml"):
        load({"a.yaml": text, "b.yaml": NODE})


@pytest.mark.parametrize("form", ["{}", "[{}]", '{{"kind": "List", "items": [{}]}}'], ids=["object", "array", "list"])
def test_the_last_of_two_json_keys_wins(load, form):
    twice = '{"kind": "Node", "metadata": {"name": "a", "name": "b"}}'
    assert titles(load({"a": form.format(twice)}, "a")[0]) == ["Node/b"]


@pytest.mark.parametrize(
    ("name", "content", "want"),
    [
        pytest.param("a.json", json.dumps(listed("", thing("p", "Pod")))[:-30], "broken JSON", id="truncated"),
        pytest.param("cluster-resources/pods/a.json", "[{", "broken JSON", id="truncated-in-a-bundle"),
        pytest.param("a.yaml", "kind: Node\nmetadata: {", "broken YAML", id="broken"),
        pytest.param("a.yaml", "kind: Node", "metadata.name is missing", id="no-name"),
        pytest.param("a.json", listed("", thing("p")), r"items\[0\]: kind is missing", id="no-kind"),
        pytest.param("a.json", listed("", thing("n", "node")), "kind must be written Node", id="lower-case"),
        pytest.param("a.json", listed("", thing("n", "Node.")), "ASCII letters", id="punctuation"),
        pytest.param("a.json", listed("", thing("n", "\uff2eode")), "ASCII letters", id="full-width"),
        pytest.param("a.json", listed("", thing("n", "Node", namespace="a")), "must be empty", id="namespace"),
        pytest.param("a.json", listed("Pod", thing("p", creationTimestamp="x")), "RFC 3339", id="time"),
        pytest.param("a.json", listed("Pod", thing("p", labels={"a": 1})), r"labels\[a\] must be a str", id="label"),
        pytest.param("a.json", listed("Pod", thing("p"), thing("p")), "the same object is in", id="twice"),
        pytest.param("a.json", listed("Pod", 7), "a number is not a Kubernetes object", id="number"),
        pytest.param(
            "a.json",
            listed("", thing("g", "podgroup") | {"apiVersion": "scheduling.k8s.io/v1beta1"}),
            "kind must be written PodGroup",
            id="lower-case-in-a-group",
        ),
        pytest.param(
            "a.json", listed("", thing("n", "Node") | {"apiVersion": "core/v1"}), "apiVersion must be v1", id="group"
        ),
    ],
)
def test_a_broken_file_of_objects_is_not_skipped(load, name, content, want):
    with pytest.raises(ManifestError, match=want):
        load({name: content, "good.json": thing("n", "Node")})


@pytest.mark.parametrize(
    ("one", "other", "want", "noted"),
    [
        pytest.param(("x", "1"), ("x", "2"), "x", "", id="equal"),
        pytest.param(("x", "10"), ("y", "9"), "x", "a", id="the-newer-is-first"),
        pytest.param(("x", "9"), ("y", "10"), "y", "b", id="the-newer-is-last"),
        pytest.param(("x", "9"), ("y", ""), "y", "b", id="written-by-hand"),
    ],
)
def test_one_object_in_two_files(load, one, other, want, noted):
    a, b = (listed("Run", thing("r", labels={"l": label}, resourceVersion=version)) for label, version in (one, other))
    objects, notes = load({"a": a, "b": b}, "a", "b")
    assert [each["metadata"]["labels"]["l"] for each in objects] == [want]
    note = f"Run default/r is given in different versions; using that of {noted}: document 1, items[0]"
    assert notes == [note] * bool(noted)


@pytest.mark.parametrize(
    "layout",
    [
        pytest.param(json.dumps, id="compact"),
        pytest.param(lambda value: json.dumps(value, indent=2, sort_keys=True), id="sorted"),
        pytest.param(yaml.safe_dump, id="yaml"),
    ],
)
@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        pytest.param("Pod", {"spec": {"tolerations": [{"key": "a", "effect": "NoSchedule"}]}}, id="Pod"),
        pytest.param("Run", {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}, id="Run"),
    ],
)
def test_one_object_in_two_layouts_is_one_version(load, kind, fields, layout):
    one = listed(kind, thing("a") | fields)
    assert load({"a": one, "b": layout(one)}, "a", "b")[1] == []


def test_one_object_listed_twice(load):
    """`kubectl get all,pods` prints each Pod twice."""
    assert titles(load({"a": listed("Pod", *[thing("p", uid="u")] * 2)}, "a")[0]) == ["Pod/p"]


def test_real_nodes_without_pods(load):
    node = thing("n", resourceVersion="7", labels={"kubernetes.io/os": "linux"})
    assert "the dump contains no Pods" in load({"a": listed("Node", node)}, "a")[1][0]
    assert load({"b": listed("Pod")}, "a", "b")[1] == []
