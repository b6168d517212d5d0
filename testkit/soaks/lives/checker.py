"""Judges the gangs of one namespace from the writes to etcd. It imports nothing from Berth.

A Pod needs one cpu of the namespace's Nodes, or else more than they will ever have. A *run* is the Pods with one value
of the annotation RUN, or else those of one Job. Time passes in rounds, and the scheduler has seen all that happened
before the current one. A ConfigMap stands for an operator's workload, and says how many Pods its current run wants.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any, Final

JSON = dict[str, Any]
RUN: Final = "example.com/run"
PLACED_BY: Final = "berth.dev/placed-by"
_MIN_COUNT: Final = "berth.dev/min-count"


class Checker:
    """`problems` has the waves that were started below their minimum."""

    def __init__(self) -> None:
        self.problems: list[str] = []
        self.waves = 0
        self.is_held = False
        """Whether a caller holds a PodGroup of the Workload API. Its other runs wait meanwhile."""
        self._objects: defaultdict[str, dict[str, JSON]] = defaultdict(dict)
        self._succeeded: Counter[str] = Counter()
        self._least_needed: dict[str, int] = {}
        """For each run, the lowest minimum of this round. A scheduler may act on any state of the round."""
        self._may_start: set[str] = set()
        """The Pods whose wave was complete and had room at some time in this round."""
        self._started: set[str] = set()
        self._shrunk: set[str] = set()
        """The runs that have lost a member after a bind of this round."""

    def all(self, kind: str) -> list[JSON]:
        """Return the objects of a kind, oldest first."""
        return list(self._objects[kind].values())

    def follow(self, before: JSON, after: JSON) -> None:
        """Apply a write. A deleted object is empty `after` it."""
        kind, uid = (after or before)["kind"], _uid(after or before)
        if after:
            self._objects[kind][uid] = after
        else:
            del self._objects[kind][uid]
        if kind == "Pod" and before and is_live(before):
            self._member_changed(before, after)
        self._look()

    def end_round(self) -> None:
        """Check that each wave that began has reached its minimum."""
        for run, pods in self._runs().items():
            bound, needed = sum(map(is_bound, pods)), self._least_needed.get(run, 0)
            if run in self._started - self._shrunk and bound < needed:
                self.problems.append(f"a wave has stopped at {bound} of {needed} members")
        self.waves += len(self._started)
        self._least_needed, self._may_start, self._started, self._shrunk = {}, set(), set(), set()
        self._look()

    def overdue(self) -> Iterator[str]:
        """Yield what a controller or the scheduler has yet to do."""
        runs = self._runs()
        for cron_job in self.all("CronJob"):
            minute = int(cron_job["spec"]["schedule"].split()[0])
            if not cron_job["status"].get("lastScheduleTime", "").endswith(f":{minute:02}:00Z"):
                yield "the CronJob has not started its run"
        for job in self.all("Job"):
            live = sum(_owner(pod) == _uid(job) and is_live(pod) for pod in self.all("Pod"))
            if live != (0 if job["spec"]["suspend"] else self.owed(job)):
                yield f"Job {job['metadata']['name']} has {live} Pods"
        for run, pods in runs.items():
            needed, waiting = self._needed(run), [pod for pod in pods if not is_bound(pod)]
            if needed is None:
                yield "some Pods have lost their owner"
            elif waiting and not (self.is_held or is_callers(waiting[0])) and self._has_room(pods, needed):
                said = {
                    condition.get("message") for pod in waiting for condition in pod["status"].get("conditions", ())
                }
                yield f"{len(waiting)} of {len(pods)} members wait, but have room for a minimum of {needed}: {said}"

    def owed(self, job: JSON) -> int:
        """Return how many Pods a Job must run at once."""
        return max(min(job["spec"]["parallelism"], job["spec"]["completions"] - self._succeeded[_uid(job)]), 0)

    @property
    def used(self) -> int:
        return sum(is_bound(pod) and not has_ended(pod) for pod in self.all("Pod"))

    def _member_changed(self, before: JSON, after: JSON) -> None:
        run = _run_of(before)
        if not after or not is_live(after):
            self._shrunk |= {run} & self._started
            self._succeeded[_owner(before)] += bool(after) and after["status"]["phase"] == "Succeeded"
        elif is_bound(after) and not is_bound(before):
            self._started.add(run)
            if _uid(after) not in self._may_start:
                name, needed = after["metadata"]["name"], self._least_needed.get(run)
                self.problems.append(f"{name} was bound, but its wave never had {needed} members with room")

    def _look(self) -> None:
        for run, pods in self._runs().items():
            # Nothing is promised to the Pods of a deleted workload.
            needed = self._needed(run) or 0
            self._least_needed[run] = min(needed, self._least_needed.get(run, needed))
            if self._has_room(pods, self._least_needed[run]):
                self._may_start.update(map(_uid, pods))

    def _runs(self) -> dict[str, list[JSON]]:
        runs = defaultdict(list)
        for pod in filter(is_live, self.all("Pod")):
            runs[_run_of(pod)].append(pod)
        return runs

    def _has_room(self, pods: list[JSON], needed: int) -> bool:
        if not all(map(can_fit, pods)):
            return False
        used = Counter(pod["spec"].get("nodeName") for pod in self.all("Pod") if not has_ended(pod))
        sizes = Counter(
            {node["metadata"]["name"]: int(node["status"]["allocatable"]["cpu"]) for node in self.all("Node")}
        )
        free = (sizes - used).total()
        return len(pods) >= needed and free >= max(needed - sum(map(is_bound, pods)), 1)

    def _needed(self, run: str) -> int | None:
        """Return the minimum of a run's next wave, or None if its workload is deleted."""
        workloads = [*self.all("Job"), *self.all("Deployment"), *self.all("StatefulSet")]
        owners = [owner for owner in workloads if _annotations(owner["spec"]["template"]).get(RUN, _uid(owner)) == run]
        if bare := [pod for pod in self.all("Pod") if not _owner(pod) and _run_of(pod) == run]:
            return self._minimum({"spec": {"template": bare[0]}})
        if operated := [owner for owner in self.all("ConfigMap") if owner.get("data", {}).get("run") == run]:
            template = next(pod for pod in self.all("Pod") if _run_of(pod) == run)
            minimum = self._minimum({"spec": {"template": template}})
            return self._without_absent(run, minimum, int(operated[0]["data"]["wanted"]))
        if not owners:
            return None
        minimum = self._minimum(owners[0])
        if owners[0]["kind"] != "Job":
            return self._without_absent(run, minimum, owners[0]["spec"]["replicas"])
        if any(self._succeeded[_uid(job)] for job in owners if job["kind"] == "Job"):
            return min(minimum, sum(map(self.owed, owners)))
        return minimum

    def _without_absent(self, run: str, minimum: int, wanted: int) -> int:
        """While a placed Pod shows that a run has started, it needs no more Pods than its controller wants."""
        pods = [pod for pod in self.all("Pod") if _run_of(pod) == run and "deletionTimestamp" not in pod["metadata"]]
        return min(minimum, wanted) if any(map(is_bound, pods)) else minimum

    def _minimum(self, owner: JSON) -> int:
        spec = owner["spec"]
        if stated := _annotations(spec["template"]).get(_MIN_COUNT):
            return min(spec["parallelism"], spec["completions"]) if stated == "all" else int(stated)
        # The Job controller makes PodGroups of its own, which have owners.
        made = (group["spec"] for group in self.all("PodGroup") if "ownerReferences" not in group["metadata"])
        terms = spec.get("scheduling") or next(made)
        return terms.get("minMember") or terms["schedulingPolicy"]["gang"]["minCount"]


def is_bound(pod: JSON) -> bool:
    return "nodeName" in pod["spec"]


def is_callers(pod: JSON) -> bool:
    return PLACED_BY in pod["metadata"]["labels"]


def can_fit(pod: JSON) -> bool:
    return pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "1"


def has_ended(pod: JSON) -> bool:
    return pod["status"]["phase"] in ("Succeeded", "Failed")


def is_live(pod: JSON) -> bool:
    return not has_ended(pod) and "deletionTimestamp" not in pod["metadata"]


def _uid(raw: JSON) -> str:
    return raw["metadata"]["uid"]


def _owner(pod: JSON) -> str:
    return next((owner["uid"] for owner in pod["metadata"].get("ownerReferences", ())), "")


def _annotations(raw: JSON) -> dict[str, str]:
    return raw["metadata"].get("annotations", {})


def _run_of(pod: JSON) -> str:
    return _annotations(pod).get(RUN) or _owner(pod)
