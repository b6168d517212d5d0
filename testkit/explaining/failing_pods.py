"""Pods that have a Node but do not work, such as a Pod in a crash loop, with what `berth why` must say about each."""

from testkit.builders import ago
from testkit.explaining.controllers import replica
from testkit.explaining.troubles import with_metadata
from testkit.pods import node_json

KILLED = {"terminated": {"reason": "OOMKilled", "exitCode": 137}}
LOST = node_json("lost")
LOST["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
UNREADY = {"type": "Ready", "status": "False"}
BACKING_OFF = {"waiting": {"reason": "CrashLoopBackOff"}}
DONE = {"terminated": {"exitCode": 0, "reason": "Completed"}}
CRASHING = {"name": "app", "state": BACKING_OFF, "lastState": KILLED, "restartCount": 9}
PROBED = {"name": "proxy", "state": {"running": {}}}
HEALTHY = PROBED | {"ready": True}
GATES = UNREADY | {"reason": "ReadinessGatesNotReady", "message": "example.com/lb does not exist"}


def running(*containers, inits=(), condition=UNREADY, **more):
    """Build a running Pod with these statuses of its containers."""
    status = {"conditions": [condition], "containerStatuses": containers, "initContainerStatuses": inits}
    return replica(status=status, **more)


PODS = {
    "crash-loop": (
        running(PROBED, CRASHING),
        ["and its container app is in Crash", "137 (OOMK", "count is 9", "proxy has not passed"],
    ),
    "exits-with-0": (running(CRASHING | {"lastState": DONE}), ["was 0 (Completed)", "logs p -c app -n ns"]),
    "restarted": (running(PROBED | {"lastState": KILLED}), ["proxy has not passed", "OOMKilled", "--previous"]),
    "sidecar-stays": (running({"name": "app", "state": DONE}, HEALTHY), ["and its container proxy still runs"]),
    "exits-with-0-again": (
        running(HEALTHY, CRASHING | {"state": DONE, "lastState": DONE}),
        ["and its container app has completed", "count is 9"],
    ),
    "evicted-and-deleted": (
        replica(phase="Failed", terminating=True, status={"reason": "Evicted", "message": "low on memory"}),
        ["is terminating on n1", "Evicted: low on memory"],
    ),
    "native-sidecar": (running(HEALTHY, inits=[CRASHING]), ["and its init container app is in"]),
    "gate": (running(HEALTHY, condition=GATES), ["its readiness gate is not met", "example.com/lb"]),
    "lost-node": (running(HEALTHY, on="lost"), ["lost, which is unreachable", "Ready=Unknown"]),
    "unknown-phase": (running(on="n9", phase="Unknown"), ["n9, which does not exist"]),
    "failed": (running({"name": "app", "state": KILLED}, phase="Failed"), ["ended on n1", "137 (OOMKilled)"]),
    "overdue": (with_metadata(running(HEALTHY), deletionTimestamp=ago(7200)), ["its deletion passed"]),
    "odd-name": (running(CRASHING | {"name": "$(id)"}), ["-c '$(id)' -n"]),
}
"""For each case: the Pod, and the parts of the text that `berth why` must print."""
