"""Writes docs/generated/workload-rule-sets.md: where Kubernetes releases and rule sets give different answers.

Run `python -m tools.generators.rule_sets` after changing the rules, and review the diff.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from berth.workload import NEWEST, RELEASES, SERVER, Answer, Release, Rules
from testkit.workload.workload_corpus import NOT_JUDGED, CorpusCase, cases, replay

FILE = Path(__file__).parents[2] / "docs" / "generated" / "workload-rule-sets.md"
OLDER = RELEASES["1.37"]

WHY = {
    "all_needs_gang": (
        "On create, mode `all` without the policy `gang` is `Invalid` at `disruptionMode`, in templates and in groups.",
        "A group that is disrupted as a whole is scheduled as a whole.",
    ),
    "gang_needs_gang": (
        """Directly below a composite template of policy `gang`, every other policy is `Invalid`. On create **and on
every update**: a stored Workload that violates this rule cannot be changed, not even its labels.""",
        "A composite that is scheduled all or nothing needs children that are too.",
    ),
    "all_needs_all": (
        """Directly below a composite template of mode `all`, every other mode is `Invalid`, also one that
is left out. On create **and on every update**, as above.""",
        "Mode `all` means that all descendants are disrupted together.",
    ),
    "one_preemption_policy": (
        "On create, templates whose `preemptionPolicy` differs are `Invalid` at `spec`. Unset differs from set.",
        "The groups of a tree preempt together.",
    ),
    "warn_unknown_class": (
        "A Workload whose template names an unknown PriorityClass is accepted with a warning.",
        "A PodGroup whose class is not found is rejected, so no group can be created from the template.",
    ),
}

_GANG = {"gang": {"minCount": 4}}
_BASIC: dict[str, Any] = {"basic": {}}


def _leaf(name: str, mode: str | None = None, **more: Any) -> dict[str, Any]:
    return {"name": name, "schedulingPolicy": _GANG, **({"disruptionMode": {mode: {}}} if mode else {}), **more}


def _tree(*roots: dict[str, Any]) -> dict[str, Any]:
    return {"kind": "Workload", "metadata": {"name": "training"}, "spec": {"compositePodGroupTemplates": list(roots)}}


def _node(
    name: str, mode: str | None, leaves: list[Any], nodes: list[Any] | None = None, count: int = 1
) -> dict[str, Any]:
    return {
        "name": name,
        "schedulingPolicy": {"gang": {"minGroupCount": count}},
        **({"disruptionMode": {mode: {}}} if mode else {}),
        "podGroupTemplates": leaves,
        **({"compositePodGroupTemplates": nodes} if nodes else {}),
    }


def _case(name: str, body: dict[str, Any], old: dict[str, Any] | None = None) -> CorpusCase:
    data: dict[str, Any] = {"id": name, "operation": "update" if old else "create", "object": body}
    return CorpusCase("v1beta1", {**data, "old": old} if old else data, "1.37")


_STUCK = _tree(_node("c", None, [_leaf("a", schedulingPolicy=_BASIC)]))
# The corpus of the older release has no request for some of the differences, so these are added.
MORE = (
    _case("gang-above-basic", _STUCK),
    _case("gang-above-basic-labels-only", {**_STUCK, "metadata": {"name": "training", "labels": {"a": "b"}}}, _STUCK),
    _case(
        "all-above-unset-and-single", _tree(_node("c", "all", [_leaf("a"), _leaf("b", "single"), _leaf("x", "all")]))
    ),
    _case("all-above-a-nested-tree", _tree(_node("c", "all", [], [_node("d", "single", [_leaf("a", "single")])]))),
    _case("all-above-all", _tree(_node("c", "all", [_leaf("a", "all")]))),
    _case("policy-beside-unset", _tree(_node("c", None, [_leaf("a", preemptionPolicy="Never"), _leaf("b")]))),
    _case(
        "unknown-class", _tree(_node("c", None, [_leaf("a", priorityClassName="nope")]) | {"priorityClassName": "nope"})
    ),
)


def differences(switch: str) -> Iterator[tuple[CorpusCase, Answer, Answer]]:
    """Yield the requests whose result on the older release changes when only this rule is enabled."""
    one: Rules = replace(SERVER, **{switch: True})
    for case in (*MORE, *_once(cases(OLDER.name))):
        server = replay(case, SERVER)
        documented = replay(case, one)
        if server.causes != documented.causes or (documented.accepted and server.warnings != documented.warnings):
            yield case, server, documented


def moved() -> Iterator[tuple[CorpusCase, CorpusCase]]:
    """Yield the requests in both corpora for which the two releases recorded different results."""
    older = {case.data["id"]: case for case in _once(cases(OLDER.name))}
    for case in _once(cases(NEWEST.name)):
        before = older.get(case.data["id"])
        if before is not None and (before.want, before.want_stored) != (case.want, case.want_stored):
            yield before, case


def on_newest(case: CorpusCase) -> CorpusCase:
    """Return the same request for the newest release. An update applies to the object that the older one stored."""
    data = {**case.data, "old_kubernetes": case.kubernetes}
    if "gates" in data:
        data = {**data, "gates": sorted(set(data["gates"]) - NEWEST.graduated)}
    return replace(case, data=data, kubernetes=NEWEST.name)


def _once(found: Iterable[CorpusCase]) -> Iterator[CorpusCase]:
    return (case for case in found if case.version == case.data["version"] and case.data["id"] not in NOT_JUDGED)


def generate() -> str:
    """Return the page."""
    lines = [
        "# Rule sets of `berth.workload`",
        "",
        "`review(..., kubernetes=NAME)` and `berth workload lint --kubernetes-version NAME` apply the rules of that",
        'release. With `rules="server"` they match its API server exactly. The default, `documented`, adds warnings',
        "and marked errors for what the next release will refuse. You can skip each added rule, unless the server",
        "checks it too: `dataclasses.replace(DOCUMENTED, all_needs_gang=False)`, or",
        "`berth workload lint --skip all_needs_gang`. This page lists all the differences.",
        "",
        "This page is generated by `python -m tools.generators.rule_sets`.",
        "",
        "## The releases side by side",
        "",
        *_side_by_side(),
        "",
        'Even with `rules="server"`, a Workload gets a warning if the next release would refuse every update of it.',
        "Its templates are immutable, so recreate it.",
    ]
    for field in fields(SERVER):
        rule, why = WHY[field.name]
        lines += ["", f"## {field.name}", "", rule, "", f"Why: {why}"]
        for case, server, documented in differences(field.name):
            lines += ["", *_section(case, server, documented)]
    lines += ["", f"## What {NEWEST.name} answers differently", ""]
    lines += [
        f"Of the {sum(1 for _ in _once(cases(OLDER.name)))} requests sent to both servers, these differ.",
        "",
        f"| request | {OLDER.name} | {NEWEST.name} |",
        "|---|---|---|",
        *(f"| {after.data['id']} | {_wanted(before, after)} | {_wanted(after, before)} |" for before, after in moved()),
    ]
    return "\n".join(lines) + "\n"


def _side_by_side() -> Iterator[str]:
    releases = list(RELEASES.values())
    yield f"| | {' | '.join(each.name for each in releases)} |"
    yield f"|---|{'---|' * len(releases)}"
    columns = [_column_of(release) for release in releases]
    for name in columns[0]:
        yield f"| {name} | {' | '.join(column[name] for column in columns)} |"


def _column_of(release: Release) -> dict[str, str]:
    """Return the cells of one release, by the name of the row."""
    cells = {f"{kind} is served in": " and ".join(release.versions[kind]) for kind in NEWEST.versions}
    cells["feature gates"] = ", ".join(sorted(release.all_gates))
    cells["always on"] = ", ".join(sorted(release.graduated)) or "-"
    cells["rules that its server checks"] = _checked(release)
    cells["levels of a tree of templates"] = str(release.max_tree_depth)
    cells["highest `priority` of groups"] = str(release.max_group_priority or "any")
    cells["`preemptionPolicy` of a group that omits it"] = (
        "`PreemptLowerPriority`, which a class of policy Never refuses"
        if release.defaults_preemption_policy
        else "that of its class"
    )
    cells["finalizer of a CompositePodGroup"] = "yes" if release.protects_composites else "-"
    cells["`minGroupCount` of a CompositePodGroup"] = "may change" if release.composite_counts_change else "is for good"
    cells["`workloadRef` of a PodGroup below a parent"] = (
        "required" if release.parent_needs_workload_always else "required on create"
    )
    cells["another value of a PriorityClass"] = release.class_value_changed.removeprefix("FieldValue")
    return cells


def _checked(release: Release) -> str:
    return ", ".join(f"`{each.name}`" for each in fields(Rules) if getattr(release.rules, each.name)) or "-"


def _wanted(case: CorpusCase, other: CorpusCase) -> str:
    verdict, code, _, causes = case.want
    if case.want == other.want:
        return f"{code} {verdict}, stored otherwise"
    return ", ".join(
        [f"{code} {verdict}", *(f"`{field}` {reason.removeprefix('FieldValue')}" for field, reason in causes)]
    )


def _section(case: CorpusCase, server: Answer, documented: Answer) -> Iterator[str]:
    newest = replay(on_newest(case), SERVER)
    yield f"### {case.data['id']}"
    yield ""
    yield f"{case.data['operation']}, {case.version}:"
    yield ""
    yield "```json"
    if "old" in case.data:
        yield f"// stored: {json.dumps(case.data['old'])}"
    yield json.dumps(case.data["object"])
    yield "```"
    yield ""
    yield f"* {OLDER.name} server: {_verdict(server)}"
    yield f"* {OLDER.name} documented: {_verdict(documented)}"
    yield f"* {NEWEST.name} server: {_verdict(newest)}"


def _verdict(answer: Answer) -> str:
    causes = [f"`{cause.field}` {cause.reason.removeprefix('FieldValue')}" for cause in answer.causes]
    return ", ".join([f"{answer.code} {answer.verdict}", *causes, *(f"warning: {text}" for text in answer.warnings)])


if __name__ == "__main__":
    FILE.parent.mkdir(exist_ok=True)
    FILE.write_text(generate(), encoding="utf-8")
