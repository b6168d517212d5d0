"""Scalars parse as in kubectl 1.37 (`kubectl label --local -o json`), except where kubectl loses digits."""

from typing import Any

import pytest

from berth.manifests.faults import UnreadableError
from berth.manifests.yaml_values import yaml_value


@pytest.mark.parametrize(
    ("text", "want"),
    [
        *((text, number) for text, number in (("4.0", 4), ("1e1", 10), ("1.0e+3", 1000), ("-1.", -1), ("-0.0", 0))),
        *((text, number) for text, number in (("0o10", 8), ("017", 15), ("0777", 511), ("0X1f", 31), ("0B1", 1))),
        *((text, number) for text, number in (("-0b11", -3), ("08", 8), ("-08", -8), ("00", 0), ("+12", 12))),
        *((text, number) for text, number in (("1_000", 1000), ("1__0", 10), ("1_000.5", 1000.5), (".5", 0.5))),
        ("9223372036854775807", 2**63 - 1),
        ("123456789012345678901234", 123456789012345678901234),
        ("0" * 5000 + "1", 1),
        *((text, True) for text in ("y", "Y", "yes", "on", "ON", "True", "!!bool yes")),
        *((text, False) for text in ("n", "N", "no", "off", "FALSE")),
        *((text, None) for text in ("~", "null", "NULL", "", "!!null ~")),
        *((text, text) for text in ("1:30", "12:30:45", "2026-01-01", "2026-01-01T00:00:00Z", "=", "<<", "1e400")),
        *((text, text) for text in ("0x", "0o8", ".", "_1", "NaN", "Infinity", "tRue", ".e1", "_", "+", "1Gi")),
        ("9" * 5000, "9" * 5000),
        ("0xFFFFFFFFFFFFFFFFFF", "0xFFFFFFFFFFFFFFFFFF"),
        ("'1'", "1"),
        ("!!str 1", "1"),
        ('!!int "3"', 3),
        ("!!float 1", 1),
        ("!foo 1", "1"),
        ("!!binary aGVsbG8=", "hello"),
        ("!!set {a, b}", {"a": None, "b": None}),
        ("!!omap [{a: 1}]", [{"a": 1}]),
        ("!!python/object:os.system {}", {}),
    ],
    ids=lambda value: repr(value)[:24],
)
def test_reads_what_kubectl_reads(text: str, want: Any) -> None:
    found = yaml_value(f"a: {text}\n")
    assert found == {"a": want}
    assert type(found["a"]) is type(want)


@pytest.mark.parametrize(
    ("text", "want"),
    [
        *((text, f"line 2: JSON has no {text}") for text in (".inf", "-.Inf", "+.INF", ".nan")),
        ("!!int b", "line 2: 'b' is not of type !!int"),
        ("!!int 4.0", "line 2: '4.0' is not of type !!int"),
        ("!!bool x", "line 2: 'x' is not of type !!bool"),
        ("!!null x", "line 2: 'x' is not of type !!null"),
        ("!!binary '*'", "line 2: !!binary is not text in base64"),
        ("{<<: 1}", "line 2: broken YAML: << takes a mapping or a list of mappings"),
        ("{~: 1}", "line 2: null cannot be a key, write it in quotes"),
        ("{? [b] : 1}", "line 2: a list cannot be a key, write it in quotes"),
        ("&b {c: *b}", "line 2: broken YAML: the anchor 'b' contains itself"),
        ("*b", "line 2: broken YAML: found undefined alias 'b'"),
        ("[" * 501 + "]" * 501, "line 2: nests deeper than 500 levels"),
        ('"\\ud83d"', "line 2: broken YAML: found invalid Unicode character escape code"),
        ("x\x01", "line 2: broken YAML: control characters are not allowed"),
    ],
    ids=lambda value: repr(value)[:24],
)
def test_refuses_what_kubectl_refuses(text: str, want: str) -> None:
    with pytest.raises(UnreadableError) as caught:
        yaml_value(f"# a comment\na: {text}\n")
    assert str(caught.value) == want


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("{1: a, y: b, 1.5: c, 1e3: d}", {"1": "a", "true": "b", "1.5": "c", "1000": "d"}, id="keys"),
        pytest.param(
            "{x: &x {p: 1, q: 2}, z: {<<: *x, q: 3}}", {"x": {"p": 1, "q": 2}, "z": {"p": 1, "q": 3}}, id="<<"
        ),
        pytest.param("{x: &x {q: 2}, z: {q: 3, <<: *x}}", {"x": {"q": 2}, "z": {"q": 2}}, id="merge-over-earlier"),
        pytest.param("{<<: [{a: 1}, {a: 2, b: 3}]}", {"a": 1, "b": 3}, id="merge-the-first-wins"),
        pytest.param('{"<<": {a: 1}}', {"<<": {"a": 1}}, id="merge-quoted"),
    ],
)
def test_mappings(text: str, want: Any) -> None:
    """Keys become strings, and merge keys apply in document order."""
    assert yaml_value(text) == want


def test_a_bomb_of_aliases_is_refused() -> None:
    """Nested aliases expand a short text to a million values."""
    rows = ["a: &a [1,1,1,1,1,1,1,1,1,1]"]
    rows += [
        f"{name}: &{name} [{','.join([f'*{before}'] * 10)}]" for before, name in zip("abcde", "bcdef", strict=True)
    ]
    with pytest.raises(UnreadableError, match="aliases add up to more than 400,000 values"):
        yaml_value("\n".join(rows))


def test_ordinary_aliases_are_read() -> None:
    """Anchors of scalars and lists can be referenced repeatedly."""
    text = "a: &a 1\nb: &b [*a, *a]\nc: {d: *b, e: *b}\n"
    assert yaml_value(text) == {"a": 1, "b": [1, 1], "c": {"d": [1, 1], "e": [1, 1]}}
