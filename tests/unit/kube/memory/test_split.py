"""A file that is split gives the same cluster as one that is parsed."""

import io
import json

import msgspec
import pytest
import yaml

from berth_server.api.ports import GoneError, ObjectRef
from berth_server.kube.memory import bundles
from berth_server.kube.memory.bundles import LoadReporter
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.manifest_object import Verbatim
from berth_server.kube.memory.manifests import load_cluster
from berth_server.kube.memory.split import split
from berth_server.kube.memory.store import EmbeddedStore
from testkit.files import large_dump
from testkit.files.loading import SERVER_SCHEME
from testkit.paths import QUICKSTART

OBJECTS = [
    *list(large_dump.objects(1))[:3],
    {"kind": "Pod", "metadata": {"name": "bare", "annotations": {"a": "é\n\nb\n"}}},
    {"kind": "Run", "metadata": {"name": "null-label", "labels": {"a": None}}},
    {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "unread"}, "data": {"a": "b"}},
    {"apiVersion": "v1", "kind": "PodList", "items": [{"metadata": {"name": "nested"}}]},
]
LIST = {"apiVersion": "v1", "items": OBJECTS, "kind": "List"}
AS_YAML = yaml.safe_dump(json.loads(json.dumps(LIST)), allow_unicode=True)
TEXTS = {
    "json": json.dumps(LIST, indent=4),
    "compact": json.dumps(LIST, separators=(",", ":"), ensure_ascii=False),
    "byte-order-mark": "\ufeff" + json.dumps(LIST),
    "json-lines": "\n".join(map(json.dumps, OBJECTS)),
    "yaml": AS_YAML,
    "crlf": AS_YAML.replace("\n", "\r\n"),
    "items-last": AS_YAML.replace("kind: List\n", "").replace("items:\n", "kind: List\nitems:\n", 1),
    "documents": yaml.safe_dump_all(OBJECTS, explicit_start=True),
}
UNUSUAL = {
    "cr": AS_YAML.replace("\n", "\r"),
    "comment": AS_YAML.replace("\n- ", "\n# next\n- "),
    "aliases": yaml.safe_dump(LIST | {"items": [{"kind": "Pod", "metadata": {"name": n}, "spec": LIST} for n in "ab"]}),
    "heartbeats": QUICKSTART.read_text(),
}


def unsplit(*_):
    return None


def loaded(text, monkeypatch, reader=split, **options):
    monkeypatch.setattr(bundles, "split", reader)
    return load_cluster("-", SERVER_SCHEME, stdin=io.BytesIO(text.encode()), **options)


async def content(cluster):
    store = EmbeddedStore(SERVER_SCHEME)
    store.load(cluster.objects)
    resources = [one for kind in SERVER_SCHEME.followed async for page in store.list(kind) for one in page.resources]
    refs = (ObjectRef(each.kind, each.metadata.namespace, each.metadata.name) for each in resources)
    # A Pod keeps some fields as JSON, in the file's layout.
    values = [json.loads(msgspec.json.encode(each)) if each.kind == "Pod" else each for each in resources]
    return cluster.as_of, cluster.as_of_origin, len(cluster.objects), values, [store.get(each) for each in refs]


@pytest.mark.parametrize("name", TEXTS | UNUSUAL)
async def test_both_readers_agree(name, monkeypatch):
    fast, slow = (
        loaded((TEXTS | UNUSUAL)[name], monkeypatch, reader, as_of=as_of(name)) for reader in (split, unsplit)
    )
    assert name in UNUSUAL or sum(isinstance(each, Verbatim) for each in fast.objects) >= 5
    # The first list takes the structs of the validation, and the second decodes them again.
    assert await content(fast) == await content(fast) == await content(slow)


def as_of(name):
    return "2026-01-01T00:00:00Z" if name == "aliases" else ""


@pytest.mark.parametrize(
    "text",
    [
        pytest.param(TEXTS["json"][:-9], id="truncated"),
        pytest.param(AS_YAML.replace("  kind: Node\n", "  kind: Node\n  kind: Node\n"), id="duplicate-key"),
        pytest.param(AS_YAML + "items: []\n", id="duplicate-items"),
        pytest.param(AS_YAML.replace("kind: List\n", ""), id="no-kind"),
        pytest.param(AS_YAML.replace("priority: 0", "priority: low"), id="wrong-type"),
    ],
)
def test_both_readers_word_an_error_alike(text, monkeypatch):
    said = set()
    for reader in (split, unsplit):
        with pytest.raises(ManifestError) as caught:
            loaded(text, monkeypatch, reader)
        said.add(str(caught.value))
    assert len(said) == 1


async def test_writes_and_watches(monkeypatch):
    store = EmbeddedStore(SERVER_SCHEME)
    store.load(loaded(TEXTS["json"], monkeypatch).objects)
    ref, listed = ObjectRef("Pod", "default", "bare"), store.version
    await store.bind(ref, "n", version=(await store.read(ref)).metadata.version)
    assert (await anext(store.watch("Pod", listed))).resource.spec.node_name == "n"
    with pytest.raises(GoneError):
        await anext(store.watch("Pod", 0))


def test_progress(monkeypatch):
    lines = []
    monkeypatch.setattr("berth_server.kube.memory.bundles._PROGRESS_EVERY", 4)
    loaded(AS_YAML, monkeypatch, reporter=LoadReporter(progress=lines.append))
    assert (lines[0], lines[-1]) == ("parsing stdin: 0%", "reading stdin: 4 objects")
