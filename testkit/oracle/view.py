"""The cluster as one Run sees it: its pool, the usage of each Pod, and its affinity and anti-affinity targets.

A Run is evaluated as if it were unassigned, so the view omits its usage and reservation, and never has it as a target.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fractions import Fraction

from testkit.oracle.ask import is_function, is_session, repelled_by, use_of
from testkit.oracle.fields import Json, annotations_of, labels_of, meta, part
from testkit.oracle.quantity import parse_quantity
from testkit.oracle.selectors import Selector

ACTIVE_PHASES = ("Scheduled", "Running", "Ready", "Finalizing")
TERMINAL_PHASES = ("Succeeded", "Failed", "Timeout", "Cancelled")
PENDING_PHASES = ("", "Pending")
CAPACITY_PREFIX = "kruntimes.io/capacity."
DEFAULT_RUNS = 2
LIMIT = 2**62

Key = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Reserved:
    """A reservation of an existing Run on a Pod."""

    run_uid: str
    run_key: Key
    pod_uid: str


@dataclass(frozen=True, slots=True)
class RuntimePod:
    """A Pod that can take Runs. `capacity` is None if an annotation is unparsable or negative."""

    json: Json
    uid: str
    name: str
    namespace: str
    runtime: str
    capacity: dict[str, int] | None


@dataclass(frozen=True, slots=True)
class Target:
    """An active or reserved Run on a known Runtime Pod, in the namespace of the Run being evaluated."""

    labels: dict[str, str]
    pod_uid: str
    repels: tuple[Selector, ...]
    session: bool
    function: bool


@dataclass(frozen=True, slots=True)
class View:
    """The input of one decision. `use` is keyed by Pod UID, then resource, and is capped at 2^62."""

    namespace: str
    runtime_pods: list[RuntimePod]
    use: dict[str, dict[str, int]]
    targets: list[Target]
    workspaces: dict[str, Json]
    used_workspaces: list[object]
    """The field `spec.workspace` of each Run that has a Pod."""
    is_first_step: bool
    """Whether a WorkflowRun names the Run as the first step of a job."""

    def pool(self, runtime: str) -> list[RuntimePod]:
        """Return the candidates of a runtime, sorted by name."""
        return sorted((pod for pod in self.runtime_pods if pod.runtime == runtime), key=lambda pod: pod.name)

    def used(self, pod: RuntimePod, resource: str) -> int:
        """Return how much of a resource the other Runs use on a Pod."""
        return self.use.get(pod.uid, {}).get(resource, 0)

    def targets_on(self, pod: RuntimePod) -> list[Target]:
        return [target for target in self.targets if target.pod_uid == pod.uid]


def build_view(objects: Iterable[Json], reserved: Sequence[Reserved], namespace: str, judged_uid: str) -> View:
    """Build the view of one namespace, excluding the Run being evaluated."""
    kinds: dict[str, list[Json]] = {"Run": [], "Pod": [], "PersistentWorkspace": [], "WorkflowRun": [], "Node": []}
    for thing in objects:
        kinds[thing["kind"]].append(thing)
    runs = {meta(run, "uid"): run for run in kinds["Run"]}
    placements = [at for at in _placements(kinds["Run"], kinds["Pod"], reserved) if at[0] != judged_uid]
    runtime_pods = [_runtime_pod(pod) for pod in kinds["Pod"] if labels_of(pod).get("runtime")]
    here = [pod for pod in runtime_pods if pod.namespace == namespace]
    assigned = [
        run for run in kinds["Run"] if meta(run, "namespace") == namespace and part(run, "status").get("assignedPod")
    ]
    return View(
        namespace=namespace,
        runtime_pods=here,
        use=_sum_use(placements, runs),
        targets=_targets(placements, runs, here, namespace),
        workspaces={meta(ws, "name"): ws for ws in kinds["PersistentWorkspace"] if meta(ws, "namespace") == namespace},
        used_workspaces=[part(run, "spec").get("workspace") for run in assigned],
        is_first_step=judged_uid in runs and meta(runs[judged_uid], "name") in _first_steps(kinds["WorkflowRun"]),
    )


def _first_steps(workflow_runs: list[Json]) -> list[str]:
    jobs = (job for each in workflow_runs for job in each["status"]["jobs"].values())
    return [job["steps"][0].get("runName", "") for job in jobs]


def is_active(run: Json) -> bool:
    """Whether a Run's phase means that it uses capacity. An unknown phase counts if the Run is assigned."""
    phase = phase_of(run)
    unknown = phase not in ACTIVE_PHASES + TERMINAL_PHASES + PENDING_PHASES
    status = part(run, "status")
    return phase in ACTIVE_PHASES or (unknown and bool(status.get("assignedPodUID") or status.get("assignedPod")))


def phase_of(run: Json) -> str:
    return part(run, "status").get("phase") or ""


def _placements(runs: list[Json], pods: list[Json], reserved: Sequence[Reserved]) -> list[tuple[str, str]]:
    """List (Run UID, Pod UID) of assignments and reservations, each pair once even if it is both."""
    uid_by_name = {(meta(pod, "namespace"), meta(pod, "name")): meta(pod, "uid") for pod in pods}
    pairs = set()
    for run in filter(is_active, runs):
        status = part(run, "status")
        by_name = uid_by_name.get((meta(run, "namespace"), status.get("assignedPod") or ""))
        pod_uid = status.get("assignedPodUID") or by_name
        if pod_uid:
            pairs.add((meta(run, "uid"), pod_uid))
    pairs.update((reservation.run_uid, reservation.pod_uid) for reservation in reserved)
    return sorted(pairs)


def _sum_use(placements: list[tuple[str, str]], runs: dict[str, Json]) -> dict[str, dict[str, int]]:
    sums: dict[str, Counter[str]] = {}
    for run_uid, pod_uid in placements:
        sums.setdefault(pod_uid, Counter()).update(use_of(runs[run_uid]))
    return {uid: {resource: min(total, LIMIT) for resource, total in use.items()} for uid, use in sums.items()}


def _targets(
    placements: list[tuple[str, str]], runs: dict[str, Json], here: list[RuntimePod], namespace: str
) -> list[Target]:
    in_view = {pod.uid for pod in here}
    return [
        Target(labels_of(run), pod_uid, repelled_by(run), is_session(run), is_function(run))
        for run_uid, pod_uid in placements
        if pod_uid in in_view and meta(run := runs[run_uid], "namespace") == namespace
    ]


def _runtime_pod(pod: Json) -> RuntimePod:
    return RuntimePod(
        json=pod,
        uid=meta(pod, "uid"),
        name=meta(pod, "name"),
        namespace=meta(pod, "namespace"),
        runtime=labels_of(pod)["runtime"],
        capacity=_read_capacity(pod),
    )


def _read_capacity(pod: Json) -> dict[str, int] | None:
    """Parse the advertised capacity. `runs` has a default, so it is present even without an annotation."""
    amounts: dict[str, Fraction | None] = {"runs": Fraction(DEFAULT_RUNS)}
    for name, text in annotations_of(pod).items():
        if name.startswith(CAPACITY_PREFIX):
            amounts[name.removeprefix(CAPACITY_PREFIX)] = parse_quantity(text)
    capacity = {}
    for resource, amount in amounts.items():
        if amount is None or amount < 0:
            return None
        capacity[resource] = min(int(amount), LIMIT)
    return capacity
