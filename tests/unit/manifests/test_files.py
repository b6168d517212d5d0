"""Reading files, directories and stdin. Unreadable sources are reported along with the readable ones."""

import io
from pathlib import Path
from typing import Any

import pytest

from berth.manifests.documents import Document, read
from berth.manifests.objects import objects


def told(source: str, stdin: Any = None, **options: Any) -> list[str]:
    """Return the source name and value of each document, or its error message."""
    found = read(source, stdin, **options)
    return [f"{Path(each.source).name} {each.value}" if isinstance(each, Document) else str(each) for each in found]


def test_folders(tmp_path: Path) -> None:
    """Files are sorted by path, extensions are case-insensitive, hidden entries are skipped."""
    for path in ("b.YML", "a/2.Json", "a/1.yaml", "a/notes.txt", "..data/b.yml", ".hidden.yaml"):
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text('{"a": 1}')
    assert told(str(tmp_path)) == ["1.yaml {'a': 1}", "2.Json {'a': 1}", "b.YML {'a': 1}"]


def test_what_cannot_be_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A missing file, an empty folder."""
    monkeypatch.chdir(tmp_path)
    Path("empty").mkdir()
    assert told("none.yaml") == ["none.yaml: No such file or directory"]
    assert told("empty") == ["empty: no *.yaml, *.yml or *.json file in this folder"]


def test_stdin() -> None:
    assert told("-", io.BytesIO(b"a: 1")) == ["stdin {'a': 1}"]
    assert told("-", None) == ["stdin: is closed"]
    closed = io.BytesIO()
    closed.close()
    assert told("-", closed) == ["stdin: I/O operation on closed file."]


@pytest.mark.parametrize(
    ("value", "want"),
    [
        pytest.param({"kind": "A", "metadata": {"name": "a"}}, [("A/a", 0)], id="itself"),
        pytest.param({"kind": "List", "items": [{"kind": "A"}, 1]}, [("A/#1[0]", 1), ("#1[1]", 1)], id="list"),
        pytest.param({"kind": "AList", "items": [{"metadata": {"name": "a"}}]}, [("A/a", 1)], id="typed"),
        pytest.param({"kind": "AList", "items": [{"apiVersion": "v1"}]}, [("#1[0]", 1)], id="half-typed"),
        pytest.param({"kind": "Foo", "items": [{"kind": "A"}]}, [("A/#1[0]", 1)], id="items-make-a-list"),
        pytest.param({"kind": "List", "items": [{"kind": "List", "items": [{"kind": "A"}]}]}, [("A/#1[0][0]", 2)],
                     id="list-in-list"),
        pytest.param({"kind": "List", "items": None}, [("List/#1", 0)], id="no-items"),
        pytest.param({"items": [{"kind": "A"}]}, [("#1", 0)], id="no-kind"),
        pytest.param({"kind": "A", "metadata": {"name": "a\nb"}}, [("A/a\\nb", 0)], id="newline"),
        pytest.param({"kind": "A", "metadata": {"generateName": "a-"}}, [("A/a-", 0)], id="generated"),
        pytest.param("text", [("#1", 0)], id="no-object"),
    ],
)  # fmt: skip
def test_objects(value: Any, want: list[tuple[str, int]]) -> None:
    """Checks the label of each object, and its depth of list nesting."""
    assert [(one.label, one.lists) for one in objects(Document("f", 1, 1, value, ""))] == want
