"""Runs the linter: takes documents, and produces findings and a summary."""

from collections.abc import Iterable, Iterator

from berth.lint.classes import PriorityClassIndex
from berth.lint.findings import Finding, Summary
from berth.lint.identity import Identity, Mistake, identify
from berth.lint.judge import finding_at, validate_object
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
    manifests: list[Object] = []
    for document in documents:
        if isinstance(document, Fault):
            summary.unreadable += 1
            yield Finding(document.source, document.line, label="", field="", message=document.problem, unreadable=True)
        else:
            manifests += objects(document)
    if not manifests and not summary.unreadable:
        yield Finding("input", line=0, label="", field="", message="contains no objects", unreadable=True)

    classes = _index_priority_classes(manifests)
    cross_findings = _cross_findings_by_id(manifests)
    for manifest in manifests:
        identity = _identify_manifest(manifest, target)
        findings = list(_check_alone(manifest, identity, classes, target, strict=strict))
        findings += cross_findings.get(id(manifest), [])
        _count_object(summary, identity, findings)
        yield from findings


def _index_priority_classes(manifests: Iterable[Object]) -> PriorityClassIndex:
    bodies = [manifest.body for manifest in manifests if manifest.kind == "PriorityClass"]
    return PriorityClassIndex(body for body in bodies if isinstance(body, dict))


def _cross_findings_by_id(manifests: Iterable[Object]) -> dict[int, list[Finding]]:
    """Run the checks between objects. The result is keyed by `id(manifest)`, because a manifest is not hashable."""
    findings_by_id: dict[int, list[Finding]] = {}
    for manifest, finding in cross_checks(manifests):
        findings_by_id.setdefault(id(manifest), []).append(finding)
    return findings_by_id


def _identify_manifest(manifest: Object, target: Target) -> Identity | Mistake:
    if not isinstance(manifest.body, dict):
        return Mistake("", "is not an object")
    return identify(manifest.body, target)


def _check_alone(
    manifest: Object, identity: Identity | Mistake, classes: PriorityClassIndex, target: Target, *, strict: bool
) -> Iterator[Finding]:
    """Yield the findings about one object by itself, without the checks between objects."""
    if manifest.lists > 1:  # the number of lists around the object
        yield finding_at(manifest, "", "is in a list within a list, which kubectl refuses")
    match identity:
        case Mistake(field, message):
            yield finding_at(manifest, field, message)
        case Identity(known=True):
            yield from validate_object(manifest, identity, classes, target)
        case Identity(kind=kind) if strict:
            yield finding_at(manifest, "", f"no rules for {shown(kind)}")


def _count_object(summary: Summary, identity: Identity | Mistake, findings: Iterable[Finding]) -> None:
    if any(finding.severity == "error" for finding in findings):
        summary.refused += 1
    elif isinstance(identity, Identity) and not identity.known:  # a kind without rules
        summary.skipped[identity.kind] += 1
    else:
        summary.ok += 1
