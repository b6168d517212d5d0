"""Draws small clusters, each with a release, what has gone wrong so far, and an upgrade or a drain.

A world has a namespace and Nodes of its own, so that many share one API server. It imports nothing from Berth.
"""

from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Final

JSON = dict[str, Any]
WORLD: Final = "world"
"""The label with the name of the world, on its Nodes and volumes."""
BROKEN: Final = "broken:1"
"""Pods with this image never become ready."""
HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
SHARED: Final = [
    {"kind": "PriorityClass", "metadata": {"name": "low"}, "value": -10},
    {"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000},
    {"kind": "CSIDriver", "metadata": {"name": "files.example.com"}, "spec": {"attachRequired": False}},
]
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_CPUS: Final = (500, 500, 1000, 1000, 1500, 2000, 3000)
_MOST_REPLICAS: Final = 5
_RULES: Final = ("apart", "zones", "hosts", "revisions", "together", "port", "tolerant", "one-zone")
_TROUBLES: Final = {"unready": 0.12, "resized": 0.12, "cordoned": 0.12, "dead": 0.06, "long-dead": 0.06}
_SIZE: Final = {"storage": "1Gi"}


@dataclass(frozen=True)
class App:
    """One version of a workload."""

    world: str
    name: str
    kind: str
    replicas: int = 1
    cpu: int = 100
    image: str = "app:1"
    rule: str = ""
    priority: str = ""
    disk: str = ""
    """The access mode of its volume. Each Pod of a StatefulSet has its own."""
    is_parallel: bool = False
    strategy: JSON = field(default_factory=dict)

    def manifest(self) -> JSON:
        labels = {"app": self.name}
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": self._pod()}}
        if self.kind != "DaemonSet":
            spec["replicas"] = self.replicas
        if self.strategy:
            spec["strategy" if self.kind == "Deployment" else "updateStrategy"] = self.strategy
        if self.kind == "StatefulSet":
            spec["podManagementPolicy"] = "Parallel" if self.is_parallel else "OrderedReady"
            if self.disk:
                spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": _claim(self.disk)}]
        return {"apiVersion": "apps/v1", **_object(self.kind, self.name, self.world, spec)}

    def _pod(self) -> JSON:
        resources = {"requests": {"cpu": f"{self.cpu}m"}, "limits": {"cpu": f"{2 * self.cpu}m"}}
        main = {"name": "main", "image": self.image, "resources": resources}
        spec = {
            "containers": [main],
            "nodeSelector": {WORLD: self.world},
            "priorityClassName": self.priority,
            "terminationGracePeriodSeconds": 2,
            "volumes": [{"name": "tmp", "emptyDir": {"sizeLimit": "1024Mi"}}],
        }
        if self.disk and self.kind != "StatefulSet":
            spec["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": self.name}})
        own = {"labelSelector": {"matchLabels": {"app": self.name}}}
        match self.rule:
            case "apart":
                spec["affinity"] = {"podAntiAffinity": {_REQUIRED: [own | {"topologyKey": HOST}]}}
            case "together":
                spec["affinity"] = {"podAffinity": {_REQUIRED: [own | {"topologyKey": ZONE}]}}
            case "zones" | "hosts" | "revisions":
                spread = own | {"topologyKey": ZONE if self.rule == "zones" else HOST, "maxSkew": 1}
                keys = {"matchLabelKeys": ["pod-template-hash"]} if self.rule == "revisions" else {}
                spec["topologySpreadConstraints"] = [spread | keys | {"whenUnsatisfiable": "DoNotSchedule"}]
            case "port":
                main["ports"] = [{"containerPort": 80, "hostPort": 80}]
            case "tolerant":
                spec["tolerations"] = [{"operator": "Exists"}]
            case "one-zone":
                spec["nodeSelector"][ZONE] = "z0"
        return spec


@dataclass
class World:
    """The fields are in the order of events."""

    name: str
    nodes: dict[str, int]
    """The cpu of each Node."""
    installed: list[JSON]
    later: list[JSON] = field(default_factory=list)
    """What is applied once that runs: neighbours, budgets, quotas, and an upgrade that may have failed."""
    troubles: list[str] = field(default_factory=list)
    release: list[JSON] = field(default_factory=list)
    drained: list[str] = field(default_factory=list)


def draw(seed: int, number: int) -> World:
    """Return the same world for the same arguments."""
    random, name = Random(f"{seed}/{number}"), f"w{number}"
    nodes = {f"{name}-{index}": random.choice((2, 4, 4, 4, 6, 8)) for index in range(random.randint(2, 5))}
    apps = [draw_app(random, name, app) for app in ("web", "db")[: random.choice((1, 1, 2))]]
    volumes = [thing for app in apps for thing in volumes_of(random, app)]
    world = World(name, nodes, [*volumes, *(app.manifest() for app in apps)])
    world.troubles = [trouble for trouble, share in _TROUBLES.items() if random.random() < share]
    if random.random() < 0.4:
        size = random.randint(1, 5), random.choice((1000, 2000))
        world.later.append(App(name, "other", "Deployment", *size, priority=random.choice(("", "low"))).manifest())
    if random.random() < 0.15:
        world.later.append(_quota(random, apps, len(nodes)))
    if random.random() < 0.2:
        failed = replace(apps[0], **random.choice(({"cpu": 40_000}, {"image": BROKEN}, {"cpu": 3000})))
        world.later.append(failed.manifest())
    if random.random() < 0.35:
        world.drained = random.sample(list(nodes), 2 if len(nodes) > 3 and random.random() < 0.3 else 1)
        world.later += _budgets(random, apps)
    else:
        world.release = [upgraded(random, app).manifest() for app in apps]
        if random.random() < 0.1:
            world.release.append(replace(draw_app(random, name, "new"), disk="").manifest())
    return world


def draw_app(random: Random, world: str, name: str) -> App:
    kind = random.choices(("Deployment", "StatefulSet", "DaemonSet"), (5, 3, 2))[0]
    rules = ("port", "tolerant", "one-zone") if kind == "DaemonSet" else _RULES
    has_disk = kind != "DaemonSet" and random.random() < 0.25
    disk = random.choice(("ReadWriteOnce",) * 4 + ("ReadWriteOncePod", "ReadWriteMany")) if has_disk else ""
    return App(
        world,
        name,
        kind,
        replicas=random.choice((1, 1, 1, 2)) if disk and kind == "Deployment" else random.randint(1, 4),
        cpu=random.choice(_CPUS),
        rule=random.choice(rules) if random.random() < 0.5 else "",
        priority=random.choice(("", "", "", "high")),
        disk=disk,
        is_parallel=random.random() < 0.4,
        strategy=_strategy(random, kind),
    )


def _strategy(random: Random, kind: str) -> JSON:
    if random.random() < 0.4:
        return {}
    limits = {
        "Deployment": [(1, 0), (0, 1), (1, 1), ("100%", 0), ("50%", "50%"), (0, "10%")],
        "DaemonSet": [(1, 0), ("50%", 0), (0, 2), (0, "50%")],
    }
    if kind in limits:
        rolling = [{"maxSurge": surge, "maxUnavailable": unavailable} for surge, unavailable in limits[kind]]
    else:
        rolling = [{"partition": 1}, {"partition": 2}, {"maxUnavailable": 2}, {"maxUnavailable": "50%"}]
    others = {"Deployment": ["Recreate"] * 2, "StatefulSet": ["Recreate", "OnDelete"], "DaemonSet": ["OnDelete"]}
    plain = [{"type": name} for name in ("RollingUpdate", *others[kind])]
    return random.choice([*plain, *({"type": "RollingUpdate", "rollingUpdate": given} for given in rolling)])


def upgraded(random: Random, app: App) -> App:
    if random.random() < 0.7:
        app = replace(app, image="app:2", cpu=random.choice((app.cpu, random.choice(_CPUS))))
        if random.random() < 0.15:
            app = replace(app, rule=random.choice(("", "one-zone", "apart")))
    if random.random() < 0.3:
        app = replace(app, replicas=random.randint(1, _MOST_REPLICAS))
    return replace(app, strategy=_strategy(random, app.kind)) if random.random() < 0.15 else app


def volumes_of(random: Random, app: App) -> list[JSON]:
    if not app.disk:
        return []
    of_ordinals = [f"data-{app.name}-{ordinal}" for ordinal in range(_MOST_REPLICAS)]
    driver, is_zonal, made = random.choice(("disk", "disk", "disk", "files")), random.random() < 0.4, []
    for claim in of_ordinals if app.kind == "StatefulSet" else [app.name]:
        name = f"{app.world}-{claim}"
        source = {"driver": f"{driver}.example.com", "volumeHandle": name}
        spec = {"accessModes": [app.disk], "capacity": _SIZE, "csi": source}
        if is_zonal:
            zone = {"key": ZONE, "operator": "In", "values": [random.choice(("z0", "z1"))]}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}}
        metadata = {"name": name, "labels": {WORLD: app.world}}
        made.append({"kind": "PersistentVolume", "metadata": metadata, "spec": spec})
        made.append(_object("PersistentVolumeClaim", claim, app.world, _claim(app.disk) | {"volumeName": name}))
    return made


def _quota(random: Random, apps: list[App], nodes: int) -> JSON:
    """Return a quota that is about used up."""
    cpus = [app.cpu for app in apps for _ in range(nodes if app.kind == "DaemonSet" else app.replicas)]
    spare = random.choice((-1, 0, 0, 1, 1, 3))
    cpu = max(sum(cpus) + 1000 * spare, 0)
    hard = random.choice(({"pods": len(cpus) + spare}, {"requests.cpu": f"{cpu}m"}, {"limits.cpu": f"{2 * cpu}m"}))
    return _object("ResourceQuota", "quota", apps[0].world, {"hard": hard})


def _budgets(random: Random, apps: list[App]) -> list[JSON]:
    selectors = {app.name: {"matchLabels": {"app": app.name}} for app in apps if random.random() < 0.6}
    selectors |= {"all": {}} if random.random() < 0.1 else {}
    limits = [("minAvailable", least) for least in (1, 2, "50%")]
    limits += [("maxUnavailable", most) for most in (0, 1, 1, "25%")]
    budgets = []
    for name, selector in selectors.items():
        key, limit = random.choice(limits)
        policy = random.choice(("IfHealthyBudget", "AlwaysAllow"))
        spec = {"selector": selector, key: limit, "unhealthyPodEvictionPolicy": policy}
        budgets.append(_object("PodDisruptionBudget", name, apps[0].world, spec))
    return budgets


def _claim(mode: str) -> JSON:
    return {"accessModes": [mode], "resources": {"requests": _SIZE}}


def _object(kind: str, name: str, namespace: str, spec: JSON) -> JSON:
    return {"kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}
