"""The linter terminates without crashing on any input, and each finding is one line."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from berth.lint.findings import line_for_github, line_of_text
from testkit.workload.linting import findings

FIELDS = [
    *("apiVersion", "kind", "metadata", "name", "namespace", "labels", "resourceVersion", "spec", "status", "items"),
    *(
        "schedulingPolicy",
        "gang",
        "basic",
        "minCount",
        "podGroupTemplates",
        "compositePodGroupTemplates",
        "workloadRef",
    ),
    *("workloadName", "templateName", "priorityClassName", "priority", "template", "parallelism", "schedulingGroup"),
    *("podGroupName", "parentCompositePodGroupName", "disruptionMode", "schedulingConstraints", "value"),
]
KINDS = ["Workload", "PodGroup", "CompositePodGroup", "PriorityClass", "Pod", "Job", "List", "PodGroupList", "PodGruop"]
VERSIONS = ["v1", "batch/v1", *(f"scheduling.k8s.io/{each}" for each in ("v1", "v1beta1", "v1alpha3", "v1alpha2"))]
LETTERS = "ab:-{}[],'\"#&*!|>%@`?~<=. \n\t\r\ufeff\\\x00\x85\u2028\U0001f600"

_scalars = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text()
_values = st.recursive(
    _scalars | st.just("a"),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(FIELDS), inner, max_size=4),
    max_leaves=15,
)
_objects = st.fixed_dictionaries(
    {"apiVersion": st.sampled_from(VERSIONS), "kind": st.sampled_from(KINDS)},
    optional={"metadata": _values, "spec": _values, "items": st.lists(_values, max_size=3), "status": _values},
)


@pytest.mark.costly
@given(bodies=st.lists(_objects | _values, max_size=4))
def test_any_objects(bodies: list[Any]) -> None:
    """Error findings agree with the summary's counts."""
    found, summary = findings("\n---\n".join(json.dumps(body) for body in bodies))
    for each in found:
        assert len(line_of_text(each).splitlines()) == len(line_for_github(each).splitlines()) == 1
    errors = {(each.line, each.label) for each in found if each.severity == "error"}
    assert bool(errors) == bool(summary.refused or summary.unreadable or not summary.objects)


@pytest.mark.costly
@given(
    text=st.text(
        alphabet=st.sampled_from("ab:-{}[],'\"#&*!|>%@`?~<=. \n\t\r\ufeff\\\x00\x85\u2028\U0001f600"), max_size=60
    )
)
def test_any_text(text: str) -> None:
    findings(text)


@given(data=st.binary(max_size=60))
def test_any_bytes(data: bytes) -> None:
    """The bytes are also tried after each byte order mark."""
    for mark in (b"", b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"):
        findings(mark + data)
