"""Builds Runs with a team and a priority, and a service that shares its pools out by team."""

from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.priority_classes import PRIORITY_LABEL
from testkit.builders import ago, run
from testkit.groups.group_objects import FOLLOWED

BY_TEAM = Kinds([run_kind(share_by="team")], FOLLOWED)


def priority_class(name, value, **more):
    metadata = {"name": name, "uid": f"uid-{name}"}
    return {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metadata, "value": value, **more}


def team_run(name, team=None, priority=None, *, age=60, **more):
    labels = {key: value for key, value in (("team", team), (PRIORITY_LABEL, priority)) if value is not None}
    made = run(name, labels=labels, **more)
    made["metadata"]["creationTimestamp"] = ago(age)
    return made
