"""Draws two versions of a Helm chart, and what somebody does by hand in between. It imports nothing from Berth."""

import json
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field, replace
from random import Random
from typing import Final

from testkit.cluster.forecasts.worlds import JSON, ZONE, App, World, draw_app, upgraded, volumes_of

WIDGET: Final = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "widget"}, "spec": {"size": 1}}
_LOOKUP: Final = "{{ dig `data` `password` (randAlpha 9 | b64enc) (lookup `v1` `Secret` .Release.Namespace `login`) }}"
_GUARDED: Final = "example.com/guarded"
_SERVICE_TYPES: Final = (
    {"type": "ClusterIP"},
    {"clusterIP": "None"},
    {"type": "NodePort"},
    {"type": "LoadBalancer"},
    {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False},
    {"type": "ExternalName", "externalName": "shop.example.com"},
)
_COUNTED: Final = (
    *("services", "services.nodeports", "services.loadbalancers", "secrets", "count/configmaps"),
    *("count/replicasets.apps", "count/controllerrevisions.apps", "count/jobs.batch"),
)
_CLAIM: Final = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


@dataclass
class Chart:
    """The first object of each version is the workload that the traits change."""

    world: World
    old: list[JSON]
    new: list[JSON]
    is_client_side: bool = False
    """Whether it is installed as Helm 3 does."""
    edits: list[JSON] = field(default_factory=list)
    """Strategic merge patches of that workload."""
    namespace_labels: dict[str, str] = field(default_factory=dict)
    """What the namespace gets after the install, to turn on Pod Security or the policy."""
    room: dict[str, int] = field(default_factory=dict)
    """How many more objects a quota allows after the install, by the quota's name for them."""
    traits: list[str] = field(default_factory=list)

    def add(self, thing: JSON) -> None:
        self.old.append(thing)
        self.new.append(deepcopy(thing))


def template_of(objects: list[JSON]) -> str:
    return "".join(f"---\n# {thing['kind']}\n{json.dumps(thing, indent=1)}\n" for thing in objects)


def definition_of(kind: str) -> JSON:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    names = {"kind": kind, "plural": f"{kind.lower()}s"}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema}
    spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]}
    return _object("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{names['plural']}.example.com", spec=spec)


def draw_chart(seed: int, number: int) -> Chart:
    """Return the same chart for the same arguments."""
    random, name = Random(f"chart/{seed}/{number}"), f"w{number}"
    nodes = {f"{name}-{index}": random.choice((4, 4, 6, 8)) for index in range(random.randint(2, 4))}
    apps = [draw_app(random, name, app) for app in ("web", "db")[: random.choice((1, 1, 2))]]
    world = World(name, nodes, [thing for app in apps for thing in volumes_of(random, app)])
    chart = Chart(world, [app.manifest() for app in apps], [upgraded(random, app).manifest() for app in apps])
    chart = replace(chart, old=deepcopy(chart.old), is_client_side=random.random() < 0.4)
    for trait, share in _TRAITS.items():
        if random.random() < share:
            chart.traits.append(trait.__name__.strip("_"))
            trait(random, chart)
    return chart


def hook_of(world: str, events: str, *, cpu: int = 100, image: str = "app:1") -> JSON:
    template = App(world, "hook", "Job", cpu=cpu, image=image).manifest()["spec"]["template"]
    template["spec"]["restartPolicy"] = "Never"
    job = _object("batch/v1", "Job", "hook", spec={"template": template})
    job["metadata"]["annotations"] = {"helm.sh/hook": events}
    return job


def _hook(random: Random, chart: Chart) -> None:
    """The Job of the install stays, and that of the upgrade may need something that the release brings."""
    name, events = chart.world.name, random.choice(("pre-upgrade", "pre-upgrade", "post-upgrade", "test"))
    hook = hook_of(name, events, cpu=random.choice((100, 100, 1000, 5000)), image="app:2")
    chart.old.append(hook_of(name, "pre-install"))
    chart.new.append(hook)
    match random.choice(("", "", "", "", "kept", "class", "quota", "claim")):
        case "kept":
            hook["metadata"]["annotations"]["helm.sh/hook-delete-policy"] = "hook-succeeded"
        case "class":
            _pod(hook)["priorityClassName"] = name
            chart.new.append(_object("scheduling.k8s.io/v1", "PriorityClass", name, value=0))
        case "quota":
            chart.old.append(_object("v1", "ResourceQuota", "quota", spec={"hard": {"pods": "1"}}))
            chart.new.append(_object("v1", "ResourceQuota", "quota", spec={"hard": {"pods": "30"}}))
        case "claim":
            volume, claim = volumes_of(random, App(name, "backup", "Job", disk="ReadWriteOnce"))
            _pod(hook)["volumes"] = [{"name": "backup", "persistentVolumeClaim": {"claimName": "backup"}}]
            chart.world.installed.append(volume)
            chart.new.append(claim | {"apiVersion": "v1"})


def _lookup(_: Random, chart: Chart) -> None:
    """Without the cluster, the password would change, which the API server refuses."""
    chart.add(_object("v1", "Secret", "login", immutable=True, data={"password": _LOOKUP}))


def _revision(_: Random, chart: Chart) -> None:
    for workload in (chart.old[0], chart.new[0]):
        workload["spec"]["template"]["metadata"]["annotations"] = {"revision": "{{ .Release.Revision }}"}


def _hand_edit(random: Random, chart: Chart) -> None:
    templates = [
        {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": "2026-01-01T00:00:00Z"}}},
        {"spec": {"containers": [{"name": "main", "resources": {"requests": {"memory": "20Gi"}}}]}},
        {"spec": {"containers": [{"name": "main", "image": "hotfix:1"}]}},
        {"spec": {"containers": [{"name": "main", "env": [{"name": "DEBUG", "value": "1"}]}]}},
        {"spec": {"containers": [_sidecar()]}},
        {"spec": {"nodeSelector": {"kubernetes.io/hostname": f"{chart.world.name}-0"}}},
    ]
    specs = [{"template": template} for template in templates]
    if chart.old[0]["kind"] != "DaemonSet":
        specs.append({"replicas": random.choice((0, 3))})
    chart.edits.append({"spec": random.choice(specs)})


def _removed_field(random: Random, chart: Chart) -> None:
    pod = _pod(chart.old[0])
    match random.choice(("container", "memory", "zone", "replicas", "strategy")):
        case "container":
            pod["containers"].append(_sidecar())
        case "memory":
            pod["containers"][0]["resources"]["requests"]["memory"] = "20Gi"
        case "zone":
            pod["nodeSelector"][ZONE] = "z1"
        case name:
            chart.new[0]["spec"].pop(name, None)


def _immutable_field(random: Random, chart: Chart) -> None:
    spec = random.choice((chart.old, chart.new))[0]["spec"]
    claims = [{"metadata": {"name": "logs"}, "spec": _CLAIM}]
    if chart.old[0]["kind"] == "StatefulSet":
        spec |= random.choice(({"serviceName": "web"}, {"volumeClaimTemplates": claims, "replicas": 0}))
    elif random.random() < 0.5:
        spec["selector"]["matchExpressions"] = [{"key": "app", "operator": "Exists"}]
    else:
        chart.add(_object("v1", "Service", "headless", spec={"ports": [{"port": 80}]}))
        chart.new[-1]["spec"]["clusterIP"] = "None"


def _bystanders(_: Random, chart: Chart) -> None:
    """Objects that the upgrade does not change."""
    ports = [{"name": protocol.lower(), "port": 53, "protocol": protocol} for protocol in ("TCP", "UDP")]
    job = {"spec": hook_of(chart.world.name, "", cpu=3000)["spec"]}
    chart.add(_object("v1", "Service", "dns", spec={"ports": ports}))
    chart.add(_object("batch/v1", "CronJob", "report", spec={"schedule": "@yearly", "jobTemplate": job}))
    chart.add(WIDGET)


def _new_scopes(_: Random, chart: Chart) -> None:
    name = chart.world.name
    settings = _object("v1", "ConfigMap", "settings")
    settings["metadata"]["namespace"] = f"{name}-new"
    chart.new += [_object("v1", "Namespace", f"{name}-new"), settings, definition_of(name.capitalize())]


def _pod_security(random: Random, chart: Chart) -> None:
    """The namespace enforces a level, or only warns. The upgrade may break it, in a workload or in a hook."""
    mode = random.choice(("enforce", "enforce", "enforce", "warn"))
    chart.namespace_labels[f"pod-security.kubernetes.io/{mode}"] = random.choice(("baseline",) * 4 + ("restricted",))
    if random.random() < 0.5:
        _pod(_any_workload(random, chart))["hostPID"] = True


def _policy(random: Random, chart: Chart) -> None:
    """The cluster's policy refuses Pods with a label, and those without a controller."""
    chart.namespace_labels[_GUARDED] = "true"
    if random.random() < 0.5:
        metadata = _any_workload(random, chart)["spec"]["template"]["metadata"]
        metadata["labels"] = metadata["labels"] | {"debug": "true"}


def _reference(random: Random, chart: Chart) -> None:
    """The new Pods read a ConfigMap or a Secret, which the release, the cluster or nobody has."""
    kind = random.choice(("ConfigMap", "Secret"))
    source = random.choice(("release", "cluster", "nobody", "optional"))
    _read_from(_any_workload(random, chart), kind, "extra", is_optional=source == "optional")
    extra = _object("v1", kind, "extra")
    if source == "release":
        chart.new.append(extra)
    elif source == "cluster":
        extra["metadata"]["namespace"] = chart.world.name
        chart.world.installed.append(extra)


def _equal_hooks(random: Random, chart: Chart) -> None:
    """A Job reads another hook of the same weight, so that their names decide. A DaemonSet may run beside them."""
    name = chart.world.name
    job = hook_of(name, "pre-upgrade")
    job["metadata"]["name"] = "migrate"
    kind = random.choice(("ConfigMap", "Secret"))
    settings = _object("v1", kind, random.choice(("early", "early", "tardy")))
    _read_from(job, kind, settings["metadata"]["name"])
    hooks = [settings, job]
    if random.random() < 0.4:
        hooks.append(App(name, "pull", "DaemonSet").manifest())
    weight = random.choice(("0", "-5"))
    for hook in hooks:
        hook["metadata"]["annotations"] = {"helm.sh/hook": "pre-upgrade", "helm.sh/hook-weight": weight}
    chart.new += hooks


def _services(random: Random, chart: Chart) -> None:
    """The upgrade adds Services of any type, or changes the type of one."""
    for name in ("front", "admin")[: random.randint(1, 2)]:
        ports = [{"name": f"p{port}", "port": port} for port in (80, 443)[: random.randint(1, 2)]]
        spec = random.choice(_SERVICE_TYPES)
        chart.new.append(_object("v1", "Service", name, spec=spec | {"ports": ports}))
        if random.random() < 0.25:
            chart.old.append(_object("v1", "Service", name, spec={"ports": ports}))


def _object_quota(random: Random, chart: Chart) -> None:
    chart.room = {resource: random.choice((0, 1, 1, 2, 4)) for resource in random.sample(_COUNTED, 4)}


def _cron_job(random: Random, chart: Chart) -> None:
    """The upgrade adds a CronJob, whose Pods may be too large."""
    job = {"spec": hook_of(chart.world.name, "", cpu=random.choice((100, 100, 9000)))["spec"]}
    chart.new.append(_object("batch/v1", "CronJob", "nightly", spec={"schedule": "0 3 29 2 *", "jobTemplate": job}))


def _claim(random: Random, chart: Chart) -> None:
    """The upgrade adds a claim for a CronJob, a Deployment or nobody. Its class may wait for a Pod, or be missing."""
    world = chart.world.name
    mode = random.choice(("WaitForFirstConsumer", "WaitForFirstConsumer", "Immediate"))
    rules = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": mode}
    volume, _ = volumes_of(random, App(world, "archive", "Job", disk="ReadWriteOnce"))
    volume["spec"]["storageClassName"] = world
    chart.world.installed.extend([_object("storage.k8s.io/v1", "StorageClass", world, **rules), volume])
    class_name = random.choice((world,) * 5 + ("misspelled",))
    chart.new.append(_object("v1", "PersistentVolumeClaim", "archive", spec=_CLAIM | {"storageClassName": class_name}))

    kind = random.choice(("CronJob", "CronJob", "Deployment", ""))
    user = hook_of(world, "") if kind == "CronJob" else App(world, "archive", "Deployment", cpu=100).manifest()
    _pod(user)["volumes"] = [{"name": "archive", "persistentVolumeClaim": {"claimName": "archive"}}]
    if kind == "CronJob":
        spec = {"schedule": "0 3 29 2 *", "jobTemplate": {"spec": user["spec"]}}
        chart.new.append(_object("batch/v1", "CronJob", "archive", spec=spec))
    elif kind:
        chart.new.append(user)


def _any_workload(random: Random, chart: Chart) -> JSON:
    return random.choice([thing for thing in chart.new if "template" in thing.get("spec", ())])


def _read_from(workload: JSON, kind: str, name: str, *, is_optional: bool = False) -> None:
    field_name = "secretRef" if kind == "Secret" else "configMapRef"
    sources = _pod(workload)["containers"][0].setdefault("envFrom", [])
    sources.append({field_name: {"name": name, "optional": is_optional}})


def guard() -> list[JSON]:
    """Return the admission policy of the cluster, and its binding to the namespaces that ask for it."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    expressions = ("!('debug' in object.metadata.labels)", "has(object.metadata.ownerReferences)")
    policy = {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": one} for one in expressions],
    }
    guarded = {"namespaceSelector": {"matchLabels": {_GUARDED: "true"}}}
    binding = {"policyName": "guard", "validationActions": ["Deny"], "matchResources": guarded}
    return [
        _object("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", "guard", spec=policy),
        _object("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding", "guard", spec=binding),
    ]


_TRAITS: Final[dict[Callable[[Random, Chart], None], float]] = {
    _hook: 0.4,
    _lookup: 0.4,
    _revision: 0.1,
    _hand_edit: 0.35,
    _removed_field: 0.3,
    _immutable_field: 0.1,
    _bystanders: 0.4,
    _new_scopes: 0.15,
    _equal_hooks: 0.2,
    _pod_security: 0.25,
    _policy: 0.2,
    _reference: 0.25,
    _services: 0.4,
    _object_quota: 0.35,
    _cron_job: 0.3,
    _claim: 0.35,
}


def _sidecar() -> JSON:
    return {"name": "proxy", "image": "proxy:1", "resources": {"requests": {"cpu": "1"}}}


def _pod(workload: JSON) -> JSON:
    return workload["spec"]["template"]["spec"]


def _object(api_version: str, kind: str, name: str, **rest: object) -> JSON:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **rest}
