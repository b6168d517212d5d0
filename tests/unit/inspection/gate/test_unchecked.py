"""What a dry run of `simulate --helm` cannot show is a warning if the cluster has a rule for it, or else a note."""

import msgspec
import pytest

from berth.application.values import put
from berth_server.inspection.gate.rules import RESOURCES
from berth_server.kube.client.exchange import Response
from berth_server.objects.admitted_pods import admitted_spec
from testkit.fakes.helm import HelmCluster, app, failure, refusing, revision, thing

ENFORCE = "pod-security.kubernetes.io/enforce"
SECURITY = 'pods "web-x" is forbidden: violates PodSecurity "baseline:latest": hostPort'
QUOTA = 'pods "web-x" is forbidden: exceeded quota: team'
NO_NAMESPACE = 'namespaces "ns" not found'
TOO_LARGE = "maximum cpu usage per Container is 1"
PODS = {"apiGroups": [""], "resources": ["pods"], "operations": ["CREATE"]}
MESH = {"matchLabels": {"mesh": "on"}}


def webhook(kind="Mutating", rule=PODS, **fields):
    return thing(f"{kind}WebhookConfiguration", "hooks", webhooks=[{"name": "a.b", "rules": [rule], **fields}])


def policy(name="guard", action="Deny", expression="false", **match):
    spec = {"matchConstraints": {"resourceRules": [PODS]}, "validations": [{"expression": expression}]}
    binding = {"policyName": name, "validationActions": [action], "matchResources": match}
    kind = "ValidatingAdmissionPolicy"
    return [thing(kind, name, spec=spec), thing(f"{kind}Binding", name, spec=binding)]


def denied_by(name):
    return f"ValidatingAdmissionPolicy '{name}' with binding '{name}' denied request"


def namespace(**labels):
    return put(thing("Namespace", "ns"), ("metadata", "labels"), labels)


def listing(rules):
    """Return what the API server serves for these rules. None stands for an account that may not list them."""
    if rules is None:
        return dict.fromkeys(("webhookconfigurations", "admissionpolicies", "policybindings"), failure("forbidden"))
    served = {}
    for rule in rules:
        path = f"/v1/{rule['kind'].lower()}s".replace("cys", "cies")
        served.setdefault(path, {"items": []})["items"].append(rule)
    return served


async def web_after(new, old=(), rules=(), answer=lambda _: None, served=None):
    cluster = HelmCluster(old, listing(rules) | (served or {}), answer)
    (web,) = [one for one in await cluster.upgrade(revision(2, new)) if one.title.endswith(" web")]
    return web


def verdict(web):
    found = {"refusal": web.refusal, "warning": web.doubt, "note": web.why_unvalidated or web.caveats}
    return next((name for name, said in found.items() if said), "passes")


HIDDEN_CHANGES = {
    "no-webhook": ([], "note"),
    "webhook": ([webhook()], "warning"),
    "webhook-for-everything": ([webhook(rule={"apiGroups": ["*"], "resources": ["*/*"]})], "warning"),
    "other-namespaces": ([webhook(namespaceSelector=MESH)], "note"),
    "other-pods": ([webhook(objectSelector=MESH)], "note"),
    "other-kinds": ([webhook(rule=PODS | {"resources": ["services"]})], "note"),
    "other-operations": ([webhook(rule=PODS | {"operations": ["DELETE"]})], "note"),
    "no-right": (None, "warning"),
}


@pytest.mark.parametrize(("rules", "want"), HIDDEN_CHANGES.values(), ids=HIDDEN_CHANGES)
@pytest.mark.parametrize("message", [QUOTA, NO_NAMESPACE], ids=["full-quota", "new-namespace"])
async def test_the_answer_says_that_no_pod_came_back(message, rules, want):
    web = await web_after([app()], rules=rules, answer=refusing(message))
    assert verdict(web) == want
    assert ("webhook a.b" in web.doubt) == (want == "warning" and rules is not None)
    assert ("allow this account to list mutatingwebhookconfigurations" in web.doubt) == (rules is None)


@pytest.mark.parametrize("resource", RESOURCES.values())
@pytest.mark.parametrize("message", [QUOTA, NO_NAMESPACE], ids=["full-quota", "new-namespace"])
async def test_a_missing_right_is_a_warning_if_it_can_hide_a_rule(message, resource):
    web = await web_after([app()], answer=refusing(message), served={resource: failure("forbidden")})
    has_passed = message == QUOTA and resource.startswith("validating")
    assert web.doubt.endswith(f"allow this account to list {resource}") != has_passed


@pytest.mark.parametrize(("message", "want"), [(QUOTA, "note"), (NO_NAMESPACE, "warning")])
async def test_only_a_full_quota_shows_that_the_policies_have_passed(message, want):
    assert verdict(await web_after([app()], rules=policy(), answer=refusing(message))) == want


async def test_the_labels_of_the_cluster_s_namespace_select_the_webhook():
    served = {"/namespaces": {"items": [namespace(mesh="on")]}}
    web = await web_after([app()], rules=[webhook(namespaceSelector=MESH)], answer=refusing(QUOTA), served=served)
    assert verdict(web) == "warning"


def limits(cpu, **rest):
    return thing("LimitRange", spec={"limits": [{"type": "Container", "defaultRequest": {"cpu": cpu}, **rest}]})


def injecting(main="1", proxy="1", defaulted="main", **fields):
    """Return an answer that adds a sidecar, and sets the requests of both containers."""

    def answer(body):
        if body.get("kind") != "Pod":
            return None
        body["metadata"]["annotations"] = {
            "kubernetes.io/limit-ranger": f"LimitRanger plugin set: cpu, memory request for container {defaulted}"
        }
        body["spec"]["containers"][0]["resources"] = {"requests": {"cpu": main}}
        body["spec"]["containers"].append({"name": "proxy", "resources": {"requests": {"cpu": proxy}}})
        body["spec"] |= fields
        return Response(201, msgspec.json.encode(body))

    return answer


def admitted(web):
    return admitted_spec(web.body)["template"]["spec"]


LIMIT_RANGES = {
    "other-namespace": (put(limits("2"), ("metadata", "namespace"), "other"), {}, "main", ["1", "1"]),
    "same-defaults": (limits("1", max={"cpu": "8"}), {}, "main", ["1", "1"]),
    "new-default": (limits("2"), {}, "main", [None, "1"]),
    "new-default-for-the-sidecar": (limits("2"), {}, "proxy", [None, None]),
    "own-request": (limits("2"), {"resources": {"requests": {"cpu": "1"}}}, "proxy", ["1", None]),
}


@pytest.mark.parametrize(("new", "main", "defaulted", "want_cpu"), LIMIT_RANGES.values(), ids=LIMIT_RANGES)
async def test_a_sidecar_counts_without_the_defaults_that_the_release_changes(new, main, defaulted, want_cpu):
    old = put(limits("1"), ("metadata", "namespace"), new["metadata"]["namespace"])
    web = await web_after([new, app(main=main)], [old], [webhook()], injecting(defaulted=defaulted))
    assert [one["resources"]["requests"].get("cpu") for one in admitted(web)["containers"]] == want_cpu
    assert verdict(web) == "passes"


DEFAULT_CLASS = thing("PriorityClass", globalDefault=True)
CLASSES = {
    "unused-priority": ([], thing("PriorityClass"), {}, {}, {}),
    "unused-runtime": ([], thing("RuntimeClass"), {}, {}, {}),
    "new-priority": ([], thing("PriorityClass"), {"priorityClassName": "data"}, {}, {"priorityClassName": "data"}),
    "new-runtime": ([], thing("RuntimeClass"), {"runtimeClassName": "data"}, {}, {"runtimeClassName": "data"}),
    "default-no-more": ([DEFAULT_CLASS], thing("PriorityClass"), {}, {"priorityClassName": "data"}, {}),
}


@pytest.mark.parametrize(("old", "new", "pod", "added", "want"), CLASSES.values(), ids=CLASSES)
async def test_a_sidecar_counts_with_the_classes_of_the_release(old, new, pod, added, want):
    def answer(body):
        is_missing = body.get("kind") == "Pod" and any(map(body["spec"].get, pod))
        return failure("no such class") if is_missing else injecting(**added)(body)

    web = await web_after([new, app(pod=pod)], old, [webhook()], answer)
    spec = admitted(web)
    assert [one["name"] for one in spec["containers"]] == ["main", "proxy"]
    assert {field: name for field, name in spec.items() if field.endswith("ClassName")} == want
    assert verdict(web) == "passes"


MIXED = {
    "request": (limits("1"), limits("2"), injecting(main="250m")),
    "sum": (limits("1"), limits("2"), injecting(resources={"requests": {"cpu": "2"}})),
    "runtime": (
        thing("RuntimeClass", scheduling={"nodeSelector": {"a": "b"}}),
        thing("RuntimeClass"),
        injecting(runtimeClassName="data"),
    ),
}


@pytest.mark.parametrize(("old", "new", "answer"), MIXED.values(), ids=MIXED)
@pytest.mark.parametrize(("rules", "want"), [([], "note"), ([webhook()], "warning")], ids=["plain", "webhook"])
async def test_a_pod_is_not_used_if_the_old_defaults_cannot_be_taken_out(old, new, answer, rules, want):
    web = await web_after([new, app()], [old], rules, answer)
    assert (verdict(web), admitted_spec(web.body)) == (want, None)


LABELS = {
    "turns-on-webhook": ([webhook(namespaceSelector=MESH)], "warning"),
    "turns-on-policy": (policy(namespaceSelector=MESH), "warning"),
    "turns-on-rule-for-workloads": (
        [webhook("Validating", {"apiGroups": ["apps"], "resources": ["*"]}, namespaceSelector=MESH)],
        "warning",
    ),
    "policy-reads-it": (policy(expression="!('mesh' in namespaceObject.metadata.labels)"), "warning"),
    "policy-only-warns": (policy(action="Warn", namespaceSelector=MESH), "passes"),
    "policy-was-on": (policy(), "passes"),
    "webhook-was-on": ([webhook()], "note"),
    "other-label": ([webhook(namespaceSelector={"matchLabels": {"a": "b"}})], "passes"),
    "no-rule": ([], "passes"),
    "no-right": (None, "warning"),
}


@pytest.mark.parametrize(("rules", "want"), LABELS.values(), ids=LABELS)
async def test_a_new_label_of_the_namespace_may_turn_on_a_rule(rules, want):
    assert verdict(await web_after([namespace(mesh="on"), app()], [namespace()], rules)) == want


async def test_a_label_that_the_release_removes_lifts_a_refusal():
    rules = policy(namespaceSelector=MESH)
    web = await web_after([namespace(), app()], [namespace(mesh="on")], rules, refusing(denied_by("guard")))
    assert verdict(web) == "note"


async def test_a_webhook_that_a_new_label_turns_on_may_repair_the_pod():
    rules = [webhook(namespaceSelector=MESH)]
    web = await web_after([namespace(mesh="on"), app()], [namespace()], rules, refusing(SECURITY))
    assert verdict(web) == "warning"


VALIDATION = {
    "nothing": ([], {}, "note"),
    "policy": (policy(), {}, "warning"),
    "webhook": ([webhook("Validating")], {}, "warning"),
    "level": ([], {ENFORCE: "restricted"}, "warning"),
}


@pytest.mark.parametrize(("rules", "labels", "want"), VALIDATION.values(), ids=VALIDATION)
@pytest.mark.parametrize("is_deleted", [False, True], ids=["label-removed", "webhook-deleted"])
async def test_a_mutation_that_ends_may_have_got_the_pod_admitted(is_deleted, rules, labels, want):
    injector = webhook(namespaceSelector=MESH)
    meshed = namespace(mesh="on", **labels)
    old, new = ([injector], []) if is_deleted else ([meshed], [namespace(**labels)])
    web = await web_after([*new, app()], old, [injector, *rules], injecting(), {"/namespaces": {"items": [meshed]}})
    assert (verdict(web), admitted_spec(web.body)) == (want, None)


async def test_a_deleted_webhook_for_other_pods_changes_nothing():
    old = [webhook(objectSelector=MESH)]
    assert verdict(await web_after([app()], old, [*old, *policy()], injecting())) == "passes"


BEHIND = {
    "nothing": ([], "note"),
    "policy": (policy("second"), "warning"),
    "policy-elsewhere": (policy("second", namespaceSelector=MESH), "note"),
    "validating-webhook": ([webhook("Validating")], "warning"),
    "mutating-webhook": ([webhook()], "warning"),
}


@pytest.mark.parametrize(("rules", "want"), BEHIND.values(), ids=BEHIND)
async def test_a_lifted_refusal_may_hide_another(rules, want):
    web = await web_after([app()], policy(), [*policy(), *rules], refusing(denied_by("guard")))
    assert verdict(web) == want


async def test_the_policies_have_passed_before_a_webhook_refuses():
    old = [webhook("Validating")]
    web = await web_after([app()], old, [*old, *policy()], refusing('admission webhook "a.b" denied the request'))
    assert verdict(web) == "note"


@pytest.mark.parametrize(("then", "want"), [("", "note"), (SECURITY, "refusal"), (TOO_LARGE, "warning")])
async def test_pod_security_is_asked_behind_a_lifted_limit(then, want):
    def answer(body):
        if body.get("kind") == "Pod" and body["spec"]["containers"][0].get("resources"):
            return failure(TOO_LARGE)
        return refusing(then)(body) if then else None

    new = [app(main={"resources": {"limits": {"cpu": "2"}}})]
    served = {"/namespaces": {"items": [namespace(**{ENFORCE: "baseline"})]}}
    assert verdict(await web_after(new, [limits("1")], answer=answer, served=served)) == want


async def test_a_level_that_the_account_may_not_read_is_a_warning():
    served = {"/namespaces": failure("forbidden")}
    web = await web_after([app()], [limits("1")], answer=refusing(TOO_LARGE), served=served)
    assert web.doubt.endswith("allow this account to list namespaces")


def requiring(pool):
    term = {"matchExpressions": [{"key": "pool", "operator": "In", "values": [pool]}]}
    return {
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    }


def nodes(*taints):
    spec = {"taints": [{"key": key, "effect": "NoSchedule"} for key in taints]}
    return {"items": [{"metadata": {"name": "n1", "labels": {"pool": "cpu"}}, "spec": spec}]}


DAEMON_SETS = {
    "every-node": ({}, nodes(), "refusal"),
    "selector": ({"nodeSelector": {"pool": "cpu"}}, nodes(), "refusal"),
    "other-selector": ({"nodeSelector": {"pool": "gpu"}}, nodes(), "note"),
    "affinity": (requiring("cpu"), nodes(), "refusal"),
    "other-affinity": (requiring("gpu"), nodes(), "note"),
    "taint": ({}, nodes("special"), "note"),
    "not-ready": ({}, nodes("node.kubernetes.io/not-ready"), "refusal"),
    "starting": ({}, nodes("node.cilium.io/agent-not-ready"), "refusal"),
    "control-plane": ({}, nodes("node-role.kubernetes.io/control-plane"), "note"),
    "tolerated-taint": ({"tolerations": [{"operator": "Exists"}]}, nodes("special"), "refusal"),
    "cordoned": ({}, nodes("node.kubernetes.io/unschedulable"), "refusal"),
    "no-right": ({"nodeSelector": {"pool": "gpu"}}, failure("forbidden"), "refusal"),
}


@pytest.mark.parametrize(("pod", "listed", "want"), DAEMON_SETS.values(), ids=DAEMON_SETS)
async def test_a_daemon_set_is_refused_only_if_it_selects_a_node(pod, listed, want):
    web = await web_after([app("DaemonSet", pod=pod)], answer=refusing(SECURITY), served={"/nodes": listed})
    assert verdict(web) == want
    assert "violates PodSecurity" in "".join((web.refusal, *web.caveats))
