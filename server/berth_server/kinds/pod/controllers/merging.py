"""Finds the placement rules that a running template has and a manifest lacks.

Say a Deployment runs with a nodeSelector that the new manifest does not have. If somebody set the selector by hand, an
upgrade keeps it. If the last release set it, an upgrade removes it. The state does not show which is the case, so a
forecast from a bare manifest tries both.
"""

from typing import Any, Final

from berth_server.kinds.pod.simulation.admission.values import containers, entries
from berth_server.objects.template import JSON, at

_RULES: Final = (
    *("nodeSelector", "affinity", "tolerations", "topologySpreadConstraints"),
    *("priorityClassName", "runtimeClassName", "hostNetwork", "resources"),
)


def keep_omitted(spec: JSON, running: JSON) -> list[str]:
    """Add to a manifest's Pod `spec`, in place, what only the `running` spec has. Return a name for each addition."""
    # `_fill_in` changes `spec`, and says whether it has added anything.
    kept = [rule for rule in _RULES if _fill_in(spec, rule, running.get(rule))]
    stated = {str(container.get("name")): container for container in containers(spec)}
    for container in entries(running.get("containers")):
        name = str(container.get("name"))
        if name not in stated:
            spec["containers"] = [*entries(spec.get("containers")), container]
            kept.append(f"container {name}")
        elif _fill_in(stated[name], "resources", container.get("resources")):
            kept.append(f"resources of {name}")
    return kept


def _fill_in(parent: JSON, key: str, running: Any) -> bool:
    """Copy `running` to `parent[key]` if that is missing, and merge two objects key by key. Return True on a change."""
    if isinstance(parent.get(key), dict):
        running_fields = at(running)  # empty unless `running` is an object
        # A list and not a generator, so that `any` does not stop before all keys are filled in.
        changes = [_fill_in(parent[key], inner, value) for inner, value in running_fields.items()]
        return any(changes)
    if parent.get(key) is not None or running in (None, {}, []):
        return False
    parent[key] = running
    return True
