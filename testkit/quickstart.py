"""Works out with the oracle what must become of each Run of the quickstart cluster."""

import json
from datetime import datetime
from typing import Any

from berth_server.kube.memory.manifests import LoadedCluster
from testkit.oracle.rules import judge


class Outcome:
    """The result of evaluating every Run of the example in creation order, and placing those that fit."""

    def __init__(self, cluster: LoadedCluster) -> None:
        kinds = {"Run", "Pod", "PersistentWorkspace", "WorkflowRun", "Node"}
        self.objects = [raw for raw in json.loads(json.dumps(cluster.objects)) if raw["kind"] in kinds]
        self.eligibility: dict[str, str] = {}
        self.placed: dict[str, str] = {}
        self.messages: dict[str, str] = {}
        self.rejections: dict[str, dict[str, tuple[str, str]]] = {}
        runs = sorted(self.of("Run"), key=lambda raw: (raw["metadata"]["creationTimestamp"], raw["metadata"]["uid"]))
        for run in runs:
            self._place(run, cluster.as_of)

    def of(self, kind: str) -> list[dict[str, Any]]:
        return [raw for raw in self.objects if raw["kind"] == kind]

    def _place(self, run: dict[str, Any], as_of: datetime) -> None:
        namespace, name = run["metadata"]["namespace"], run["metadata"]["name"]
        key = f"{namespace}/{name}"
        verdict = judge(self.objects, as_of, (namespace, name))
        self.eligibility[key] = verdict.eligibility
        is_left_to_caller = "berth.dev/placed-by" in run["metadata"].get("labels", {})
        if verdict.eligibility != "Eligible" or is_left_to_caller:
            return
        self.rejections[key] = verdict.rejections
        if verdict.chosen is None:
            self.messages[key] = verdict.message
            return
        self.placed[key] = verdict.chosen
        uid = f"{namespace}-{verdict.chosen}"
        run["status"] = {"phase": "Scheduled", "attempt": 1, "assignedPod": verdict.chosen, "assignedPodUID": uid}
