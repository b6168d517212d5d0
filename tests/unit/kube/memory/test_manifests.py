"""Loading a cluster from files: defaults, input formats, the as-of time and error messages."""

import io
import json
import uuid
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.manifests import LoadedCluster, load_cluster
from testkit.builders import SCHEME
from testkit.files.loading import whole

NOW = datetime(2030, 6, 1, tzinfo=UTC)
NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)
LATER = NEW_YEAR + timedelta(hours=1)

RUN = "kind: Run\nmetadata: {name: a, namespace: team}\nspec: {runtime: python}\n"
Load = Callable[..., LoadedCluster]


@pytest.fixture
def load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Load:
    """Write `text` to c.yaml and load it from the folder that it is in."""
    monkeypatch.chdir(tmp_path)

    def write_and_load(text: str, name: str = "c.yaml", **options: Any) -> LoadedCluster:
        Path(name).write_text(text, encoding="utf-8")
        return whole(load_cluster(name, SCHEME, now=NOW, **options))

    return write_and_load


def names(cluster: LoadedCluster) -> list[str]:
    """Names of the objects in order."""
    return [raw["metadata"]["name"] for raw in whole(cluster).objects]


def pod_with_heartbeat(
    name: str, *, heartbeat: str | None, created: str = "2026-01-01T00:00:00Z", condition: str = ""
) -> dict[str, Any]:
    """Return a Runtime Pod with one condition."""
    kind = condition or "kruntimes.io/RuntimedReady"
    conditions = [{"type": kind, "status": "True", "lastProbeTime": heartbeat}]
    metadata = {"name": name, "namespace": "team", "creationTimestamp": created}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": {"conditions": conditions}}


# --- defaults ------------------------------------------------------------------------------------------------------


def test_fills_in_what_apply_would(load: Load) -> None:
    """Namespace, uid and creation time are filled in where they are missing; all else is as it was written."""
    (raw,) = load(
        "kind: Run\nmetadata: {name: a, labels: null}\nspec: {runtime: python, later: [1]}\nextra: x\n"
    ).objects
    uid = uuid.uuid5(uuid.uuid5(uuid.NAMESPACE_DNS, "berth.dev"), "Run/default/a")
    assert raw == {
        "kind": "Run",
        "metadata": {
            "name": "a",
            "labels": None,
            "namespace": "default",
            "uid": str(uid),
            "creationTimestamp": "2030-06-01T00:00:00Z",
        },
        "spec": {"runtime": "python", "later": [1]},
        "extra": "x",
    }


def test_keeps_what_is_there(load: Load) -> None:
    """The namespace, UID and creation time from a dump are kept."""
    metadata = {"name": "a", "namespace": "n", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"}
    (raw,) = load(json.dumps({"kind": "Run", "metadata": metadata}), "c.json").objects
    assert raw["metadata"] == metadata


def test_a_node_has_no_namespace(load: Load) -> None:
    """Cluster-scoped objects get no default namespace."""
    (raw,) = load("kind: Node\nmetadata: {name: a}\n").objects
    assert "namespace" not in raw["metadata"]


def test_unknown_kinds_are_kept(load: Load) -> None:
    """Unknown kinds are not decoded, so their content is not validated."""
    cluster = load("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, labels: {b: 1}}\ndata: {k: v}\n")
    assert cluster.objects[0]["data"] == {"k": "v"}


def test_a_run_of_another_group_is_not_ours(load: Load) -> None:
    """A Tekton Run is kept alongside a kruntimes Run of the same name, and is not decoded."""
    tekton = "apiVersion: tekton.dev/v1\nkind: Run\nmetadata: {name: a, namespace: team, labels: {b: 1}}\n"
    assert names(load(f"{RUN}---\n{tekton}")) == ["a", "a"]


def test_null_labels_are_empty(load: Load) -> None:
    """Null labels and annotations become empty strings, as in the API server."""
    (raw,) = load("kind: Run\nmetadata: {name: a, labels: {b: null, c: d}, annotations: {e: ~}}\n").objects
    assert (raw["metadata"]["labels"], raw["metadata"]["annotations"]) == ({"b": "", "c": "d"}, {"e": ""})


def test_keys_are_strings(load: Load) -> None:
    """YAML keys are converted to strings, as kubectl does."""
    (raw,) = load("kind: Secret\nmetadata: {name: a}\ndata: {on: x, 1: z}\n").objects
    assert raw["data"] == {"true": "x", "1": "z"}


def test_numbers_are_exact(load: Load) -> None:
    """Whole floats become integers, as in the API server."""
    (raw,) = load("kind: Run\nmetadata: {name: a}\nspec: {resources: {requests: {gpu: 1e3, runs: 2.0}}}\n").objects
    assert json.dumps(raw["spec"]) == '{"resources": {"requests": {"gpu": 1000, "runs": 2}}}'


# --- input formats -------------------------------------------------------------------------------------------------


def test_lists_are_taken_apart(load: Load) -> None:
    """Concatenated `kubectl get` lists are flattened, as are typed lists such as PodList, whose items have no kind."""
    runs = {"kind": "List", "items": [{"kind": "Run", "metadata": {"name": "a"}}, {"kind": "List", "items": None}]}
    pods = {"kind": "PodList", "apiVersion": "v1", "items": [{"metadata": {"name": "b"}}]}
    cluster = load(f"{json.dumps(runs)}\n{json.dumps(pods)}", "c.json")
    assert [(raw["kind"], raw["metadata"]["name"]) for raw in cluster.objects] == [("Run", "a"), ("Pod", "b")]


def test_a_folder_in_order_of_path(tmp_path: Path) -> None:
    """Files load recursively by path. Other extensions and hidden paths, like a ConfigMap's `..data`, are skipped."""
    for path in ("b.yml", "a/2.json", "a/1.yaml", "a/notes.txt", "..data/b.yml", ".hidden.yaml"):
        target = tmp_path / path
        target.parent.mkdir(exist_ok=True)
        target.write_text(json.dumps({"kind": "Run", "metadata": {"name": path}}))
    (tmp_path / "empty.yaml").write_text("# nothing\n")
    assert names(load_cluster(str(tmp_path), SCHEME, now=NOW)) == ["a/1.yaml", "a/2.json", "b.yml"]


@pytest.mark.parametrize(
    "text", [pytest.param(RUN, id="yaml"), pytest.param('{"kind": "Run", "metadata": {"name": "a"}}', id="json")]
)
def test_stdin(text: str) -> None:
    """The format is detected from the first character, after any byte order mark."""
    assert names(load_cluster("-", SCHEME, now=NOW, stdin=io.BytesIO(b"\xef\xbb\xbf" + text.encode()))) == ["a"]


def test_byte_order_marks(tmp_path: Path) -> None:
    """PowerShell writes a UTF-16 byte order mark, and concatenated files can have one between documents."""
    file = tmp_path / "c.yaml"
    file.write_bytes(f"\ufeff{RUN}".encode("utf-16-le"))
    assert names(load_cluster(str(file), SCHEME, now=NOW)) == ["a"]
    file.write_text(f"\ufeff{RUN}---\n\ufeff{RUN.replace('name: a', 'name: b')}", encoding="utf-8")
    assert names(load_cluster(str(file), SCHEME, now=NOW)) == ["a", "b"]


def test_a_json_file_with_a_byte_order_mark(load: Load) -> None:
    """Editors on Windows write one."""
    assert names(load('\ufeff{"kind": "Run", "metadata": {"name": "a"}}', "c.json")) == ["a"]


# --- as of ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("pods", "as_of", "want", "want_origin"),
    [
        pytest.param(
            [
                pod_with_heartbeat("a", heartbeat="2026-01-01T00:00:00Z"),
                pod_with_heartbeat("b", heartbeat="2026-01-01T02:00:00+01:00"),
            ],
            "",
            LATER,
            "the last heartbeat of Pod team/b",
            id="newest-heartbeat-as-an-instant",
        ),
        pytest.param(
            [pod_with_heartbeat("a", heartbeat="2026-01-01T00:00:00Z", created="2026-01-01T01:00:00Z")],
            "",
            NEW_YEAR,
            "the last heartbeat of Pod team/a",
            id="a-heartbeat-beats-a-later-creation",
        ),
        pytest.param(
            [
                pod_with_heartbeat("a", heartbeat=None),
                pod_with_heartbeat("b", heartbeat="", created="2026-01-01T01:00:00Z"),
            ],
            "",
            LATER,
            "the creation of Pod team/b",
            id="no-heartbeat",
        ),
        pytest.param(
            [pod_with_heartbeat("a", heartbeat="2026-01-01T01:00:00Z", condition="Ready")],
            "",
            NEW_YEAR,
            "the creation of Pod team/a",
            id="a-probe-of-another-condition",
        ),
        pytest.param(
            [{"kind": "Run", "metadata": {"name": "a", "deletionTimestamp": "2031-01-01T00:00:00Z"}}],
            "",
            NOW,
            "now, the input has no timestamp",
            id="a-deletion-never-counts",
        ),
        pytest.param(
            [pod_with_heartbeat("a", heartbeat="2026-01-01T00:00:00Z")],
            "2026-01-01T01:00:00Z",
            LATER,
            "--as-of",
            id="given",
        ),
    ],
)
def test_the_moment_it_shows(load: Load, pods: list[Any], as_of: str, want: datetime, want_origin: str) -> None:
    """The time is --as-of, else the newest heartbeat, else the newest creation time, else now. The clock is stopped."""
    cluster = load(json.dumps({"kind": "List", "items": pods}), "c.json", as_of=as_of)
    assert (cluster.as_of, cluster.as_of_origin, cluster.live) == (want, want_origin, False)


def test_as_of_now_is_live(load: Load) -> None:
    """With `--as-of now`, time follows the wall clock."""
    cluster = load(json.dumps(pod_with_heartbeat("a", heartbeat="2026-01-01T00:00:00Z")), "c.json", as_of="now")
    assert (cluster.as_of, cluster.as_of_origin, cluster.live) == (NOW, "--as-of now", True)


def test_a_missing_creation_is_the_moment_it_shows(load: Load) -> None:
    """A missing creationTimestamp defaults to the as-of time, not to the local wall clock."""
    cluster = load(f"{RUN}---\n{json.dumps(pod_with_heartbeat('p', heartbeat='2026-01-01T01:00:00Z'))}")
    assert cluster.objects[0]["metadata"]["creationTimestamp"] == "2026-01-01T01:00:00Z"


# --- errors --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("", "c.yaml: there is no Kubernetes object in it", id="empty"),
        pytest.param("# nothing\n---\n", "c.yaml: there is no Kubernetes object in it", id="comments-only"),
        pytest.param("kind: List\nitems: []\n", "c.yaml: there is no Kubernetes object in it", id="empty-list"),
        pytest.param("a: [1\n", "c.yaml: line 2: broken YAML: did not find expected ',' or ']'", id="broken"),
        pytest.param(f"{RUN}spec: {{}}\n", "c.yaml: line 4: duplicate key 'spec', first in line 3", id="duplicate-key"),
        pytest.param("- a\n", "c.yaml: document 1: a list is not a Kubernetes object", id="list"),
        pytest.param(f"{RUN}---\nhello\n", "c.yaml: document 2: a string is not a Kubernetes object", id="string"),
        pytest.param("metadata: {name: a}\n", "c.yaml: document 1: kind is missing", id="no-kind"),
        pytest.param("kind: ''\n", "c.yaml: document 1: kind is missing", id="empty-kind"),
        pytest.param("kind: 7\n", "c.yaml: document 1: kind must be a string, not a number", id="kind-number"),
        pytest.param("kind: Run\n", "c.yaml: document 1: Run: metadata.name is missing", id="no-metadata"),
        pytest.param(
            "kind: Run\nmetadata: []\n", "c.yaml: document 1: Run: metadata.name is missing", id="metadata-list"
        ),
        pytest.param(
            "kind: Run\nmetadata: {uid: a}\n", "c.yaml: document 1: Run: metadata.name is missing", id="no-name"
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: 2026}\n",
            "c.yaml: document 1: Run: metadata.name must be a string, not a number",
            id="name-number",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a, namespace: [b]}\n",
            "c.yaml: document 1: Run a: metadata.namespace must be a string, not a list",
            id="namespace-list",
        ),
        pytest.param(
            "kind: Run\napiVersion: {}\nmetadata: {name: a}\n",
            "c.yaml: document 1: Run a: apiVersion must be a string, not a mapping",
            id="version-mapping",
        ),
        pytest.param(
            "kind: Node\nmetadata: {name: a, namespace: b}\n",
            "c.yaml: document 1: Node a: metadata.namespace must be empty, a Node is cluster-scoped",
            id="node-in-a-namespace",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a, uid: true}\n",
            "c.yaml: document 1: Run default/a: metadata.uid must be a string, not a boolean",
            id="uid-boolean",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a, creationTimestamp: yesterday}\n",
            (
                "c.yaml: document 1: Run default/a: metadata.creationTimestamp 'yesterday' is not an RFC 3339 time;"
                " write it like 2026-01-01T00:00:00Z"
            ),
            id="creation",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a, labels: {version: 1}}\n",
            "c.yaml: document 1: Run default/a: metadata.labels[version] must be a string: write its value in quotes",
            id="undecodable",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a, resourceVersion: x}\n",
            "c.yaml: document 1: Run default/a: metadata.resourceVersion 'x' is not a number",
            id="resource-version",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a}\nspec: {resources: {requests: {memory: 1.0e+20}}}\n",
            "c.yaml: document 1: Run default/a: spec.resources.requests.memory: 1e+20 may have lost digits "
            "as a number, write it as a string",
            id="lost-digits",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a}\ndata: {~: x}\n",
            "c.yaml: line 3: null cannot be a key, write it in quotes",
            id="key-null",
        ),
        pytest.param(
            "kind: RunList\nitems: {}\n",
            "c.yaml: document 1: RunList: items must be a list, not a mapping",
            id="items-empty",
        ),
        pytest.param(
            "kind: List\nitems: {a: b}\n",
            "c.yaml: document 1: List: items must be a list, not a mapping",
            id="items-mapping",
        ),
        pytest.param(
            "kind: List\nitems: [{kind: Run, metadata: {name: a}}, {kind: Run}]\n",
            "c.yaml: document 1, items[1]: Run: metadata.name is missing",
            id="item",
        ),
        pytest.param(
            f"{RUN}---\n{RUN}",
            "c.yaml: document 2: Run team/a: the same object is in c.yaml: document 1",
            id="same-object",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a, uid: u}\n---\nkind: Pod\nmetadata: {name: b, uid: u}\n",
            "c.yaml: document 2: Pod default/b: metadata.uid u is also that of Run default/a in c.yaml: document 1",
            id="same-uid",
        ),
        pytest.param(
            "kind: Run\nmetadata: {name: a}\ndata: &d {x: *d}\n",
            "c.yaml: line 3: broken YAML: the anchor 'd' contains itself",
            id="contains-itself",
        ),
        pytest.param(
            '{"kind": "Run", "metadata": {"name": "a"}, "data": {"b": "\\ud83d"}}',
            "c.yaml: line 1: data.b: a lone surrogate is not a valid character",
            id="lone-surrogate",
        ),
        pytest.param(
            'kind: Run\nmetadata: {name: "a\\n\\e[31m", uid: 1}\n',
            "c.yaml: document 1: Run default/a\\n\\x1b[31m: metadata.uid must be a string, not a number",
            id="name-with-control-characters",
        ),
        pytest.param(
            'kind: Run\nmetadata: {name: a, annotations: {"b\\n": [c]}}\n',
            "c.yaml: document 1: Run default/a: metadata.annotations[b\\n] must be a string: write its value in quotes",
            id="annotation-list",
        ),
    ],
)
def test_a_fault_is_one_sentence(load: Load, text: str, want: str) -> None:
    """The error names the file, the object and the field."""
    with pytest.raises(ManifestError) as caught:
        load(text)
    assert str(caught.value) == want


def test_one_name_in_two_namespaces_or_kinds(load: Load) -> None:
    """An object is identified by kind, namespace and name together."""
    assert len(load(f"{RUN}---\n{RUN.replace('team', 'other')}---\n{RUN.replace('Run', 'Pod')}").objects) == 3


@pytest.mark.parametrize(
    ("name", "text", "want"),
    [
        pytest.param(
            "c.json", "{", "c.json: line 1: broken JSON: Expecting property name enclosed in double quotes", id="json"
        ),
        pytest.param("c.json", "kind: Run", "c.json: line 1: broken JSON: Expecting value", id="yaml-in-json"),
    ],
)
def test_faults_of_json(load: Load, name: str, text: str, want: str) -> None:
    """The error has the line number."""
    with pytest.raises(ManifestError) as caught:
        load(text, name)
    assert str(caught.value) == want


def test_faults_of_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A missing file, a binary file, an empty folder and empty stdin each have a one-sentence error."""
    monkeypatch.chdir(tmp_path)
    Path("binary.yaml").write_bytes(b"a: \xff\n")
    Path("folder").mkdir()
    wants = {
        "none.yaml": "none.yaml: No such file or directory",
        "binary.yaml": "binary.yaml: line 1 is not UTF-8 text; save the file as UTF-8",
        "folder": "folder: no *.yaml, *.yml or *.json file in this folder",
        "-": "stdin: there is no Kubernetes object in it",
    }
    for source, want in wants.items():
        with pytest.raises(ManifestError) as caught:
            load_cluster(source, SCHEME, stdin=io.BytesIO(b""))
        assert str(caught.value) == want


def test_an_unreadable_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A folder that cannot be listed is an error, and is not treated as empty."""
    folder = tmp_path / "folder"
    folder.mkdir()

    def refuse(path: str) -> None:
        raise PermissionError(13, "Permission denied", path)

    # Tests may run as root, which ignores file permissions.
    monkeypatch.setattr("os.scandir", refuse)
    with pytest.raises(ManifestError) as caught:
        load_cluster(str(folder), SCHEME)
    assert str(caught.value) == f"{folder}: Permission denied"


def test_a_bad_as_of(load: Load) -> None:
    """The error shows the accepted formats."""
    with pytest.raises(ManifestError) as caught:
        load(RUN, as_of="today")
    assert str(caught.value) == "--as-of: 'today' is neither 'now' nor an RFC 3339 time such as 2026-01-01T00:00:00Z"
