"""A cluster whose names, labels and messages contain markup."""

import json
from pathlib import Path

from berth.ui.pages.what_if import link
from berth.ui.rendering import object_url, url

MARKUP = "\"'><img src=x onerror=alert(1)></textarea></title>{{7*7}}"
_POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": MARKUP, "namespace": "ns"},
    "spec": {"schedulerName": "berth", "containers": [{"name": "c", "image": "i"}]},
}
PATHS = {
    "map": url("/", by="rack"),
    "details": url("/", name=MARKUP),
    "filters": url("/", by=MARKUP, resource=MARKUP),
    "waiting": "/waiting",
    "item": object_url("Pod", "ns", MARKUP),
    "groups": "/groups",
    "group": object_url("PodGroup", "ns", MARKUP),
    "what-if": link({"manifest": json.dumps({"apiVersion": "v1", "kind": MARKUP}), "drain": "plain"}),
    "not-found": object_url("Run", "ns", MARKUP),
}
"""Pages that show the markup."""


def write(path: Path) -> Path:
    status = {"allocatable": {"cpu": "1", "pods": "9"}}
    taints = [{"key": "k", "value": MARKUP, "effect": "NoSchedule"}]
    policy = {"schedulingPolicy": {"gang": {"minCount": 1}}, "schedulingConstraints": {"topology": [{"key": "rack"}]}}
    nodes = [
        {"metadata": {"name": name, "labels": {"rack": MARKUP}}, "spec": {"taints": taints}, "status": status}
        for name in (MARKUP, "plain")
    ]
    member = {"name": "member", "namespace": "ns"}
    objects = [
        *({"apiVersion": "v1", "kind": "Node", **each} for each in nodes),
        _POD,
        {**_POD, "metadata": member, "spec": {**_POD["spec"], "schedulingGroup": {"podGroupName": MARKUP}}},
        {"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup", "metadata": _POD["metadata"], "spec": policy},
    ]
    path.write_text("\n".join(map(json.dumps, objects)), encoding="utf-8")
    return path
