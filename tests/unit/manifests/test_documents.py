"""Documents are split as kubectl splits them, and an unreadable one does not hide the others."""

import json
from typing import Any

import pytest

from berth.manifests.documents import Document, documents
from berth.manifests.faults import Fault

MARK = "\ufeff"
TAB = "broken YAML: found a tab; use spaces instead"


def read(data: bytes | str, *, json_only: bool = False) -> list[Any]:
    """Return the line and value of each document, or the error message if it is unreadable."""
    found = documents("f", data, json_only=json_only)
    return [str(each) if isinstance(each, Fault) else (each.line, each.value) for each in found]


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("", [], id="empty"),
        pytest.param("# nothing\n---\n---\n", [], id="comments"),
        pytest.param("---\na: 1\n--- # two\nb: 2\n", [(2, {"a": 1}), (4, {"b": 2})], id="separators"),
        pytest.param("a: 1\r\n---\r\nb: 2\r\n", [(1, {"a": 1}), (3, {"b": 2})], id="crlf"),
        pytest.param(f"{MARK}a: 1\n---\n{MARK}b: 2\n", [(1, {"a": 1}), (3, {"b": 2})], id="byte-order-marks"),
        pytest.param(f"a: 1\n{MARK}---\nb: 2\n", [(1, {"a": 1}), (3, {"b": 2})], id="mark-before-separator"),
        pytest.param('{"a": 1}{"b": 4.0}\n{"c": 1e1}', [(1, {"a": 1}), (1, {"b": 4}), (2, {"c": 10})], id="json"),
        pytest.param('{"a":\t1,\n\t"b": 2}', [(1, {"a": 1, "b": 2})], id="json-with-tabs"),
        pytest.param('{"a": 1}\n---\nb: 2\n', [(1, {"a": 1}), (3, {"b": 2})], id="json-then-yaml"),
        pytest.param('b: 2\n---\n{"a": 1}\n', [(1, {"b": 2}), (3, {"a": 1})], id="yaml-then-json"),
        pytest.param('{"a": 1,}', [(1, {"a": 1})], id="yaml-in-braces"),
        pytest.param('{"a": NaN}', [(1, {"a": "NaN"})], id="no-json-but-yaml"),
        pytest.param('{"a": "\\ud83d\\ude00"}', [(1, {"a": "😀"})], id="surrogate-pair"),
        pytest.param("a: [1\n---\nb: 2\n", ["f: line 2: broken YAML: did not find expected ',' or ']'", (3, {"b": 2})],
                     id="one-is-broken"),
        pytest.param("a: 1\n--- {b: 2}\n---\nc: 3\n",
                     [(1, {"a": 1}), "f: line 2: unexpected text after `---`: '{b: 2}'",
                      (4, {"c": 3})], id="content-after-separator"),
        pytest.param("a:\n\tb: 1\n", [f"f: line 2: {TAB}"], id="tab"),
        pytest.param("a: 1\r\n---\r\nü:\r\n  \t- b\r\n", [(1, {"a": 1}), f"f: line 4: {TAB}"], id="tab-after-spaces"),
        pytest.param(f"{MARK}\ta: 1\n", [f"f: line 1: {TAB}"], id="tab-after-a-mark"),
        pytest.param("ü: @b\n", ["f: line 1: broken YAML: found '@' at the start of a value; put the value in quotes"],
                     id="reserved-character"),
        pytest.param("a: 1\n...\n", [(1, {"a": 1})], id="end-of-document"),
        pytest.param("a: 1\n...\nb: 2\n", ["f: line 3: broken YAML: did not find expected <document start>"],
                     id="lost-by-kubectl"),
        pytest.param("a: 1\nb:\n  a: 1\n  a: 2\n", ["f: line 4: duplicate key 'a', first in line 3"], id="twice"),
        pytest.param("1: a\n'1': b\n", ["f: line 2: duplicate key '1', first in line 1"], id="twice-once-quoted"),
        pytest.param('{"a": {\n\t"b": 1,\n\t"b": 2}}', ["f: line 3: duplicate key 'b', first in line 2"],
                     id="twice-in-json"),
        pytest.param('[\n{"a": "\\ud83d"}]', ["f: line 1: [0].a: a lone surrogate is not a valid character"],
                     id="half"),
        pytest.param('{"\\udc00": 1}', ["f: line 1: [\\udc00]: a lone surrogate is not a valid character"],
                     id="half-in-a-key"),
        pytest.param('{"a": 1e400}', ["f: line 1: the number 1e400 is too large"], id="infinite"),
        pytest.param('{"a": ' + "1" * 5000 + "}", [f"f: line 1: the number {'1' * 60}... is too large"], id="long"),
        pytest.param("[" * 501 + "]" * 501, ["f: line 1: nests deeper than 500 levels"], id="deep"),
        pytest.param("[" * 100_000 + "]" * 100_000, ["f: line 1: nests deeper than 500 levels"], id="deepest"),
    ],
)  # fmt: skip
def test_documents(text: str, want: list[Any]) -> None:
    """Bytes and text give the same values, errors and line numbers."""
    assert read(text.removeprefix(MARK)) == want
    assert read(text.encode()) == want


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-8"])
def test_byte_order_marks_tell_the_encoding(encoding: str) -> None:
    """UTF-16 is what PowerShell writes."""
    assert read((MARK + "a: ü\n").encode(encoding)) == [(1, {"a": "ü"})]


@pytest.mark.parametrize(
    ("data", "want"),
    [
        pytest.param(b"a: \xff\n", "f: line 1 is not UTF-8 text; save the file as UTF-8", id="utf-8"),
        pytest.param(b"\xff\xfea", "f: line 1 is not UTF-16-LE text; save the file as UTF-8", id="utf-16"),
    ],
)
def test_bytes_that_are_no_text(data: bytes, want: str) -> None:
    """The whole source gives a single error."""
    assert read(data) == [want]


def test_json_alone() -> None:
    """A file declared as JSON gets the JSON parser's error, with no fallback to YAML."""
    assert read('{"a":\nyes}', json_only=True) == ["f: line 2: broken JSON: Expecting value"]
    assert read("a: 1", json_only=True) == ["f: line 1: broken JSON: Expecting value"]
    assert read(json.dumps({"a": 1}), json_only=True) == [(1, {"a": 1})]


@pytest.mark.parametrize(
    ("text", "path", "want"),
    [
        pytest.param("# c\na:\n  b:\n  - c: 1\n    d: 2\n  - e: 3\n", ("a", "b", 0, "d"), 5, id="yaml"),
        pytest.param("# c\na:\n  b:\n  - c: 1\n    d: 2\n  - e: 3\n", ("a", "b", 1), 6, id="item"),
        pytest.param("# c\na:\n  b:\n  - c: 1\n    d: 2\n  - e: 3\n", ("a", "b", 1, "x", "y"), 6, id="nearest"),
        pytest.param('{"a":\n\t{"b":\n\t[1,\n\t2]}}', ("a", "b", 1), 4, id="json"),
        pytest.param("a: &a\n  b: 1\nc: *a\nd: 1\n", ("d",), 4, id="after-an-alias"),
        pytest.param("? [x]\n: y\nd: 1\n", (), 1, id="odd"),
        pytest.param("k: &k x\n*k : 1\nd: 1\n", ("d",), 3, id="after-an-alias-as-key"),
        pytest.param("k: &k x\na:\n  *k : 1\n  b: 1\nd: 1\n", ("a", "b"), 4, id="beside-an-alias-as-key"),
        pytest.param("k: &k x\na:\n  *k :\n    d: 1\nd: 1\n", ("d",), 5, id="after-the-value-of-an-alias"),
        pytest.param("a:\n  ? [x]\n  : y\n  b: 1\n", ("a", "b"), 4, id="beside-a-list-as-key"),
        pytest.param("? {d: 1}\n: y\nd: 1\n", ("d",), 3, id="after-a-mapping-as-key"),
    ],
)
def test_lines_of_fields(text: str, path: tuple[str | int, ...], want: int) -> None:
    """The line is that of the key or list item, or else of its nearest ancestor."""
    found = Document("f", 1, 1, None, text)
    assert found.line_of(path) == want


def test_names_of_sources_are_shown_in_one_line() -> None:
    """Control characters are escaped."""
    (fault,) = documents("a\n\x1b[31m", b"\xff")
    assert str(fault) == "a\\n\\x1b[31m: line 1 is not UTF-8 text; save the file as UTF-8"
