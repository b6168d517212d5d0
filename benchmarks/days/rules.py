"""The rules for Runs that are a matter of policy. Each owns a day that is clearly worse without it."""

from contextlib import AbstractContextManager
from typing import Final, NamedTuple
from unittest.mock import patch

_JOB_STEPS: Final = "placement.context.job_steps.JobSteps"
_FAILING_PODS: Final = "placement.recovery.failing_pods.FailingPods"


class Rule(NamedTuple):
    """Without the rule, the server's `function` does nothing, and returns `neutral_result`."""

    says: str
    day: str
    function: str
    neutral_result: object = None

    def switched_off(self) -> AbstractContextManager[object]:
        """Raises AttributeError if the server has no such function."""
        return patch(f"berth_server.{self.function}", lambda *_: self.neutral_result)


RULES: Final = {
    "kept-slot": Rule(
        "A job keeps its slot between two steps.",
        "jobs-before-a-matrix",
        f"{_JOB_STEPS}._keeps_slot",
        neutral_result=False,
    ),
    "full-pod": Rule(
        "It does so for over a minute while its Pod is full.",
        "long-tasks-between-steps",
        f"{_JOB_STEPS}._is_pod_closed_to",
        neutral_result=False,
    ),
    "turn": Rule(
        "A step takes the turn of the jobs that it holds up.",
        "matrix-beside-tasks",
        f"{_JOB_STEPS}._turn_for",
        neutral_result=0,
    ),
    "give-way": Rule(
        "A team with most slots gives way to a team with none.",
        "eighth-slot",
        "placement.standing.due.DueRuns._gives_way",
        neutral_result=False,
    ),
    "spare-pods": Rule(
        "The emptiest Pods are left for sessions.",
        "sessions-beside-long-tasks",
        "kinds.run.plugins.session_isolation._count_spare_pods",
        neutral_result=0,
    ),
    "workspaces": Rule(
        "A session avoids Pods with workspaces.",
        "sessions-and-a-cache",
        "kinds.run.plugins.workspace_placement.WorkspacePlacement.last_resorts",
        neutral_result=(),
    ),
    "used-last": Rule(
        "A Pod is used last after three failures.",
        "three-broken-pods",
        f"{_FAILING_PODS}._rank_last",
    ),
    "deleted-runs": Rule(
        "So is a Pod whose Runs are deleted unclaimed.",
        "sessions-and-a-stuck-pod",
        f"{_FAILING_PODS}._run_deleted",
    ),
    "pause": Rule(
        "A Pod is paused after ten failures.",
        "busy-broken-pod",
        f"{_FAILING_PODS}._pause",
    ),
    "acquittal": Rule(
        "A pause ends once Runs fail on other Pods too.",
        "sweep-reaches-all-pods",
        f"{_FAILING_PODS}._acquit",
    ),
    "unlike-probe": Rule(
        "A probe is unlike the Runs that have failed.",
        "tasks-amid-a-sweep",
        "placement.recovery.failing_pods._sort_of",
        neutral_result=0,
    ),
    "one-probe": Rule(
        "A paused Pod gets one probe at a time.",
        "slow-failures",
        f"{_FAILING_PODS}._unfinished_probe",
    ),
    "long-probe": Rule(
        "A task that outlasts the failures ends the pause.",
        "repaired-sweep",
        f"{_FAILING_PODS}._outlasts_failures",
        neutral_result=False,
    ),
}
