"""Compares an answer of `berth why` with the warnings that `kubectl describe` shows. It shares no code with Berth."""

import json
import re
from collections.abc import Callable
from typing import Final

from testkit.cluster.processes import Cluster

_POD_NAME: Final = re.compile(r'pods "[^"]*"')
"""Each attempt of a controller is refused under another name."""


def unexplained_warnings(cluster: Cluster, namespace: str, subject: str, why: Callable[..., str]) -> list[str]:
    """Return the current warnings that `why(subject)` neither quotes nor explains.

    The namespace must have only one case. Of a workload's Pods, those count that the answer gives as examples.
    """
    events = cluster.call("GET", f"/api/v1/namespaces/{namespace}/events?fieldSelector=type=Warning")["items"]
    events.sort(key=lambda event: int(event["metadata"]["resourceVersion"]))
    latest = {
        (event["involvedObject"].get("uid"), event["reason"], event.get("reportingComponent")): event
        for event in events
    }
    text, answer = _comparable(why(subject)), json.loads(why(subject, "-o", "json"))
    by_pod = {cause["items"][0]["name"]: cause["example"] for cause in answer.get("causes", ())}
    if subject.startswith("pod/"):
        by_pod[subject.removeprefix("pod/")] = answer
    unexplained = []
    for event in latest.values():
        about = event["involvedObject"]
        if about["kind"] == "Pod" and about["name"] not in by_pod:
            continue
        # Berth's own cause stands for a scheduler's counts of Nodes.
        is_of_scheduler = event["reason"] == "FailedScheduling" and event["reportingComponent"].endswith("scheduler")
        is_explained = is_of_scheduler and "cause" in by_pod.get(about["name"], {})
        if not is_explained and _comparable(event["message"]) not in text:
            unexplained.append(f"{about['kind']}/{about['name']}: {event['reason']}: {event['message']}")
    return unexplained


def _comparable(text: str) -> str:
    return _POD_NAME.sub("pods", " ".join(text.removeprefix("(combined from similar events): ").split()))
