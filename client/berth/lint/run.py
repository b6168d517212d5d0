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
            yield Finding(document.source, document.line, "", "", document.problem, unreadable=True)
        else:
            parsed += objects(document)
    if not parsed and not summary.unreadable:
        yield Finding("input", 0, "", "", "contains no objects", unreadable=True)
    classes = Classes(one.body for one in parsed if one.kind == "PriorityClass" and isinstance(one.body, dict))
    related: dict[int, list[Finding]] = {}
    for one, about in cross_checks(parsed):
        related.setdefault(id(one), []).append(about)
    for one in parsed:
        identity = _identity(one, target)
        findings = [*_judged(one, identity, classes, target, strict=strict), *related.get(id(one), ())]
        if findings and any(problem.severity == "error" for problem in findings):
            summary.refused += 1
        elif isinstance(identity, Identity) and not identity.known:
            summary.skipped[identity.kind] += 1
        else:
            summary.ok += 1
        yield from findings


def _identity(one: Object, target: Target) -> Identity | Mistake:
    if not isinstance(one.body, dict):
        return Mistake("", "is not an object")
    return identify(one.body, target)


def _judged(
    one: Object, identity: Identity | Mistake, classes: Classes, target: Target, *, strict: bool
) -> Iterator[Finding]:
    if one.lists > 1:
        yield finding(one, "", "is in a list within a list, which kubectl refuses")
    match identity:
        case Mistake(field, message):
            yield finding(one, field, message)
        case Identity(known=True):
            yield from judged(one, identity, classes, target)
        case Identity(kind=kind) if strict:
            yield finding(one, "", f"no rules for {shown(kind)}")
