"""Random full clusters with one pending preemptor `ns/job`: a Pod, a gang, or a composite of gangs."""

from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Any, Final

from testkit.groups.group_objects import composite, pod_group
from testkit.groups.training import CONTROLLERS, created_by, system_pods
from testkit.oracle.preemption import Json
from testkit.pods import budget_json, node_json, pod_json

PRIORITY: Final = 50
_PRIORITIES: Final = (-10, 0, 0, 10, 10, 20, 30, 30, PRIORITY, 90)
_HOST: Final = "kubernetes.io/hostname"
_APPS: Final = "abc"
_MODES: Final = ({"single": {}}, {"all": {}})


class RandomWorld:
    """`objects` is the cluster, and `kind` that of the preemptor. With `rules`, Pods have affinity, spread or ports."""

    def __init__(self, rng: Random, *, nodes: int, workloads: int, members: int, rules: bool) -> None:
        self._rng = rng
        self._rules = rules
        self._free = {f"n{at}": self._capacity() for at in range(nodes)}
        self.objects = [self._node(at, name) for at, name in enumerate(self._free)]
        for number in range(workloads):
            self.objects += self._workload(f"w{number}", rng.choice(("ns", "ns", "other")))
        for app in rng.sample(_APPS, rng.randint(0, 2)):
            self.objects.append(budget_json(app, rng.randint(0, 2), namespace=rng.choice(("ns", "other")), app=app))
        self.kind = rng.choice(("Pod", "PodGroup", "PodGroup", "CompositePodGroup"))
        self.objects += self._preemptor(members)
        self._add_controllers()
        self.objects += system_pods(list(self._free))

    def _add_controllers(self) -> None:
        controller = self._rng.choice(CONTROLLERS)
        sizes: Counter[str] = Counter()
        for position, each in enumerate(self.objects):
            if group := each["spec"].get("schedulingGroup", {}).get("podGroupName"):
                self.objects[position] = created_by(controller, group, sizes[group], each)
                sizes[group] += 1

    def _capacity(self) -> Counter[str]:
        return Counter(cpu=self._rng.randint(4, 8), memory=self._rng.randint(4, 8))

    def _node(self, at: int, name: str) -> Json:
        rack = at % max(2, len(self._free) // 3)
        node = node_json(name, cpu=str(self._free[name]["cpu"]), labels={"rack": f"r{rack}", "zone": f"z{rack % 2}"})
        node["status"]["allocatable"]["memory"] = f"{self._free[name]['memory']}Gi"
        return node

    def _workload(self, name: str, namespace: str) -> Iterator[Json]:
        rng = self._rng
        common: dict[str, Any] = {"namespace": namespace, "priority": rng.choice(_PRIORITIES)}
        groups, shape = [""], rng.choice(("pod", "pod", "pod", "gang", "composite"))
        mode = rng.choice(_MODES)
        if shape == "gang":
            groups = [name]
            yield pod_group(name, rng.randint(1, 2), disruptionMode=mode, **common)
        elif shape == "composite":
            groups = [f"{name}-a", f"{name}-b"]
            yield composite(name, 2, disruptionMode=mode, **common)
            for group in groups:
                own = mode if "all" in mode else rng.choice(_MODES)
                yield pod_group(group, 1, parent=name, disruptionMode=own, **common)
        template = self._template()
        for group in groups:
            for at in range(rng.randint(1, 2) if group else 1):
                ask = Counter(cpu=rng.randint(1, 3), memory=rng.randint(1, 3))
                if roomy := [node for node, free in self._free.items() if ask <= free]:
                    node = rng.choice(roomy)
                    self._free[node].subtract(ask)
                    more = template | common | {"on": node, "terminating": rng.random() < 0.05}
                    yield _pod(f"{group or name}-{at}", group, ask, **more)

    def _preemptor(self, members: int) -> Iterator[Json]:
        rng = self._rng
        sizes = {"": 1}
        if self.kind == "PodGroup":
            sizes = {"job": rng.randint(2, members)}
            yield pod_group("job", sizes["job"], key=rng.choice(("", "rack")), priority=PRIORITY)
        elif self.kind == "CompositePodGroup":
            sizes = {"job-a": rng.randint(1, members // 2), "job-b": rng.randint(1, (members + 1) // 2)}
            yield composite("job", 2, key=rng.choice(("", "zone", "rack")), priority=PRIORITY)
            key = rng.choice(("", "rack"))
            for name, size in sizes.items():
                yield pod_group(name, size, parent="job", key=key, priority=PRIORITY)
        for group, size in sizes.items():
            ask, template = Counter(cpu=rng.randint(2, 4), memory=rng.randint(1, 4)), self._template()
            for at in range(size):
                yield _pod(f"{group}-{at}" if group else "job", group, ask, priority=PRIORITY, **template)

    def _template(self) -> Json:
        rng = self._rng
        term = {
            "labelSelector": {"matchLabels": {"app": rng.choice(_APPS)}},
            "topologyKey": rng.choice(("rack", _HOST)),
        }
        required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
        rules: list[Json] = [
            {"affinity": {"podAntiAffinity": required}},
            {"affinity": {"podAffinity": required}},
            {"topologySpreadConstraints": [{**term, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]},
        ]
        found = {"labels": {"app": rng.choice(_APPS)}}
        return found | rng.choice([{}, {}, *rules]) | {"port": rng.random() < 0.3} if self._rules else found


class CrowdedWorld(RandomWorld):
    """3 to 30 Nodes of about seven Pods each, and a preemptor of up to 10 Pods that may differ or be surplus."""

    def __init__(self, rng: Random, *, rules: bool = True, nodes: int = 0) -> None:
        self._share_with_rules = 0.2  # if most running Pods had rules, few preemptors could go anywhere
        nodes = nodes or rng.randint(3, 30)
        super().__init__(rng, nodes=nodes, workloads=6 * nodes, members=8, rules=rules)

    def _capacity(self) -> Counter[str]:
        return super()._capacity() + Counter(cpu=7, memory=7)

    def _template(self) -> Json:
        template = super()._template()
        has_rules = self._share_with_rules == 1 or self._rng.random() >= 1 - self._share_with_rules
        return template if has_rules else {"labels": template["labels"]}

    def _preemptor(self, members: int) -> Iterator[Json]:
        rng = self._rng
        self._share_with_rules = 1
        objects = list(super()._preemptor(members))
        yield from objects
        for group in (each["metadata"]["name"] for each in objects if each["kind"] == "PodGroup"):
            if rng.random() < 0.4:
                ask = Counter(cpu=rng.randint(1, 4), memory=rng.randint(1, 4))
                yield _pod(f"{group}-extra", group, ask, priority=PRIORITY, **self._template())


class WorldOfGangs(RandomWorld):
    """Most Pods are in gangs that are above, at or below their minimum. One priority makes the count decide."""

    def _workload(self, name: str, namespace: str) -> Iterator[Json]:
        rng = self._rng
        sizes = rng.choice(({"": 1}, {name: 2}, {name: 3}, {name: 4}, {f"{name}-a": 1, f"{name}-b": 2}))
        common: dict[str, Any] = {"namespace": namespace, "priority": 0}
        parent = name if len(sizes) > 1 else ""
        if parent:
            yield composite(name, rng.randint(1, 2), **common)
        for group, size in sizes.items():
            ask = Counter(cpu=rng.randint(2, 4), memory=rng.randint(1, 3))
            running = 0
            while running < size and (roomy := [node for node, free in self._free.items() if ask <= free]):
                node = rng.choice(roomy)
                self._free[node].subtract(ask)
                yield _pod(f"{group or name}-{running}", group, ask, on=node, **common)
                running += 1
            if group:
                minimum = max(running + rng.choice((-1, 0, 0, 0, 1)), 1)
                (mode,) = rng.choices(_MODES, weights=(4, 1))
                yield pod_group(group, minimum, parent=parent, disruptionMode=mode, **common)


def _pod(name: str, group: str, ask: Counter[str], *, port: bool = False, **more: Any) -> Json:
    pod = pod_json(name, **more, **({"schedulingGroup": {"podGroupName": group}} if group else {}))
    container = pod["spec"]["containers"][0]
    container["resources"]["requests"] = {"cpu": str(ask["cpu"]), "memory": f"{ask['memory']}Gi"}
    if port:
        container["ports"] = [{"containerPort": 80, "hostPort": 80}]
    return pod
