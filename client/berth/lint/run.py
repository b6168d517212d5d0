"""Runs the linter: takes documents, and produces findings and a summary."""

from collections.abc import Iterable, Iterator

from berth.lint.classes import Classes
from berth.lint.findings import Finding, Summary
from berth.lint.identity import Identity, Mistake, identify
from berth.lint.judge import finding, judged
from berth.lint.references import cross_checks
from berth.lint.target import Target
from berth.manifests.documents import Document
from berth.manifests.faults import Fault, shown
from berth.manifests.objects import Object, objects


def lint(
    documents: Iterable[Document | Fault], target: Target, summary: Summary, *, strict: bool = False
) -> Iterator[Finding]:
    """Yield the findings for all documents.

    Args:
        documents: The whole input, including its read errors.
        target: The cluster that the manifests are meant for.
        summary: Updated with each object's result. It is complete once the iterator is exhausted.
        strict: Report an object without rules as an error instead of skipping it.
    """
    parsed: list[Object] = []
    for document in documents:
        if isinstance(document, Fault):
            summary.unreadable += 1
            yield Finding(document.source, document.line, label="", field="", message=document.problem, unreadable=True)
        else:
            parsed += objects(document)
    if not parsed and not summary.unreadable:
        yield Finding("input", line=0, label="", field="", message="contains no objects", unreadable=True)
    classes = Classes(
        manifest.body for manifest in parsed if manifest.kind == "PriorityClass" and isinstance(manifest.body, dict)
    )
    cross_findings: dict[int, list[Finding]] = {}  # by the id() of the object, whose body is not hashable
    for manifest, cross_finding in cross_checks(parsed):
        cross_findings.setdefault(id(manifest), []).append(cross_finding)
    for manifest in parsed:
        identity = _identity(manifest, target)
        findings = [*_judged(manifest, identity, classes, target, strict=strict), *cross_findings.get(id(manifest), ())]
        if findings and any(problem.severity == "error" for problem in findings):
            summary.refused += 1
        elif isinstance(identity, Identity) and not identity.known:  # a kind without rules
            summary.skipped[identity.kind] += 1
        else:
            summary.ok += 1
        yield from findings


def _identity(manifest: Object, target: Target) -> Identity | Mistake:
    if not isinstance(manifest.body, dict):
        return Mistake("", "is not an object")
    return identify(manifest.body, target)


def _judged(
    manifest: Object, identity: Identity | Mistake, classes: Classes, target: Target, *, strict: bool
) -> Iterator[Finding]:
    """Yield the findings about one object by itself, without the checks between objects."""
    if manifest.lists > 1:  # the number of lists around the object
        yield finding(manifest, "", "is in a list within a list, which kubectl refuses")
    match identity:
        case Mistake(field, message):
            yield finding(manifest, field, message)
        case Identity(known=True):
            yield from judged(manifest, identity, classes, target)
        case Identity(kind=kind) if strict:
            yield finding(manifest, "", f"no rules for {shown(kind)}")
