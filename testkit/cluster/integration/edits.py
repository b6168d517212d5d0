"""The changes that make Kubernetes' integration tests call `go/swap` in place of the Go scheduler.

No edit may change a time-out, or what a test expects of an object in the cluster: such a test belongs in
`expectations.toml`. Edits add no lines, so a line number in a failure is also the line in Kubernetes' file.
"""

import re
from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from testkit.programs.cache import UnavailableError

MODULE: Final = "berth/tests/cluster/apiserver/integration"
"""The import path of the copy."""


class Edit(NamedTuple):
    """Replaces a regular expression in the files that match a glob, whose `*` also matches a slash."""

    files: str
    old: str
    new: str


_STEPS: Final = "scheduler/podgroup/stepsframework/stepsframework.go"
_GROUP_PREEMPTION: Final = "scheduler/preemption/podgroup/*_test.go"
_RESIZE: Final = "scheduler/preemption/deferred_resize_preemption_test.go"
_BEFORE_STEP: Final = (
    "!swap.BeforeStep(testCtx.Scheduler, "
    "step.WaitForPodsInUnschedulableEntities != nil || step.WaitForPodsInIncompletePodGroupPods != nil, "
    "step.WaitForPodsInActiveQ != nil || step.VerifyPodSchedulingAttempts != nil)"
)

EDITS: Final = (
    # The set-up: the copies import each other, subtests can be skipped, and they share API servers.
    Edit("*", r'"k8s\.io/kubernetes/test/integration/(scheduler|util|dra)\b', rf'"{MODULE}/\1'),
    Edit("*", r"\b(t|tCtx)\.Run\(", r"swap.Subtest(\1, "),
    Edit("util/util.go", r"func (InitTestAPIServer)\(", r"var \1 = swap.Shared(ownAPIServer); func ownAPIServer("),
    # Berth runs in place of the Go scheduler.
    Edit("scheduler/util.go", r"\bscheduler\.New\(", "swap.New(t, testCtx.RESTConfig(),"),
    Edit("util/util.go", r"\bscheduler\.New\(", "swap.New(tCtx, tCtx.RESTConfig(),"),
    Edit("*", r"go (testCtx\.Scheduler)\.Run\(", r"swap.Start(\1, "),
    Edit(
        "*",
        r"go func\(\) \{(\s+)(sched|testCtx\.Scheduler)\.Run\(([\w.]+)\)",
        r"swap.Start(\2, \3); go func() {\1<-\3.Done()",
    ),
    Edit("scheduler/preemption/preemption_test.go", r"\.ScheduleOne\(testCtx\)", r"\g<0>; swap.AfterCycle()"),
    Edit("*", r"(testCtx\.Scheduler)\.ScheduleOne\(", r"swap.Cycle(\1, "),
    # This test reads a Pod's first message. Right after a start, the Pod could overtake its claim and its device class.
    Edit("scheduler/filters/*", r'pod := st\.MakePod\(\)\.Name\("pod-with-dra-driver"\)', r"swap.AfterCycle(); \g<0>"),
    # A watch replaces the bind plugin that records nominations.
    Edit(_GROUP_PREEMPTION, r"(bindPlugin\.nnnInfo)\.Load\(", r"swap.Nominations(testCtx.Scheduler, &\1).Load("),
    # These checks read the memory of the Go scheduler: its active queue, attempts, calls of plugins and metrics.
    Edit(_STEPS, r"case step\.CreateNodes != nil:", rf'case {_BEFORE_STEP}: t.Log("not checked"); \g<0>'),
    Edit(_GROUP_PREEMPTION, r"if (len\(tt\.expectedEventOrder\) > 0)", r"if !swap.IsBerth() && \1"),
    Edit(
        "scheduler/preemption/preemption_test.go",
        r"if len\(\S+\.PodsInActiveQ\(\)\) == 0",
        r"if swap.IsBerth() { return true, nil }; \g<0>",
    ),
    Edit(_RESIZE, r"return (found && qPod\.Attempts >)", r"return swap.AfterCycle() || \1"),
    Edit(_RESIZE, r"&& !inQueue\b", "&& (swap.IsBerth() || !inQueue)"),
    Edit(_RESIZE, r"(resizePreemptionAttemptsBefore;) (got < 1)", r"\1 !swap.IsBerth() && \2"),
)


def edited(files: Mapping[str, str], edits: Iterable[Edit] = EDITS) -> dict[str, str]:
    """Return the files (path -> text) after the edits. Raises UnavailableError if an edit matches nothing."""
    result = dict(files)
    for edit in edits:
        matches = 0
        for path, text in result.items():
            if fnmatchcase(path, edit.files):
                result[path], count = re.subn(edit.old, edit.new, text)
                matches += count
        if not matches:
            raise UnavailableError(
                f"Kubernetes' tests have changed: nothing in {edit.files} matches {edit.old}. "
                "Update testkit/cluster/integration/edits.py"
            )
    return {path: _with_import(text) if text != files[path] else text for path, text in result.items()}


def _with_import(text: str) -> str:
    # Go refuses an import that is not used.
    if "swap." not in text:
        return text
    return text.replace("import (", f'import ("{MODULE}/swap"', 1)
