"""`simulate --helm` asks whether the Pods of a release may be created, and whether they find their configuration."""

import msgspec
import pytest

from berth.application.helm import of_upgrade
from berth.application.values import put
from berth_server.kube.client.exchange import Response
from berth_server.objects.admitted_pods import admitted_spec
from testkit.fakes.helm import HelmCluster, app, failure, history, refusing, revision, thing

SECURITY = 'pods "web-x" is forbidden: violates PodSecurity "baseline:latest": hostPort'
POLICY = "ValidatingAdmissionPolicy 'guard' with binding 'all' denied request"
WEBHOOK = 'admission webhook "a.b" denied the request'
PODS = {"apiGroups": [""], "resources": ["pods"]}
GUARD = thing("ValidatingAdmissionPolicy", "guard", spec={"matchConstraints": {"resourceRules": [PODS]}})
RANGE = thing("LimitRange", spec={"limits": []})


def namespace(level):
    return put(thing("Namespace", "ns"), ("metadata", "labels"), {"pod-security.kubernetes.io/enforce": level})


def verdict(tried):
    (web,) = [one for one in tried if one.title.endswith(" web")]
    found = {"refusal": web.refusal, "doubt": web.doubt, "note": web.why_unvalidated or web.caveats}
    return next((name for name, said in found.items() if said), "passes")


ROLLED_OUT = app() | {"status": {"updatedReplicas": 1}}
WORKLOADS = {
    **{kind: ([app(kind, "old")], app(kind), 1) for kind in ("Deployment", "StatefulSet", "DaemonSet", "CronJob")},
    "new-job": ([], app("Job"), 1),
    "old-job": ([app("Job")], app("Job"), 0),
    "unchanged": ([ROLLED_OUT], app(), 0),
    "scaled-up": ([ROLLED_OUT], app(replicas=2), 1),
    "refused-last-time": ([app()], app(), 1),
    "no-replicas": ([], app(replicas=0), 0),
    "suspended": ([], app("Job", suspend=True), 0),
    "resumed": ([app("Job", suspend=True)], app("Job", suspend=False), 1),
}


@pytest.mark.parametrize(("old", "new", "want_pods"), WORKLOADS.values(), ids=WORKLOADS)
async def test_one_pod_of_each_workload_that_gets_pods_is_sent(old, new, want_pods):
    cluster = HelmCluster(old, answer=refusing(SECURITY))
    (tried,) = await cluster.upgrade(revision(2, [new]))
    assert [pod["metadata"]["labels"]["app"] for pod in cluster.pods] == ["web"] * want_pods
    finding = tried.doubt if "Job" in new["kind"] else tried.refusal  # Helm does not wait for these Pods
    assert ("violates PodSecurity" in finding) == bool(want_pods)


REFUSALS = {
    "policy": (POLICY, [GUARD], [GUARD], "refusal"),
    "policy-is-deleted": (POLICY, [GUARD], [], "note"),
    "another-policy-is-deleted": (POLICY, [put(GUARD, ("metadata", "name"), "other")], [], "refusal"),
    "level-stays": (SECURITY, [namespace("baseline")], [namespace("baseline")], "refusal"),
    "level-is-lifted": (SECURITY, [namespace("baseline")], [namespace("privileged")], "note"),
    "level-changes": (SECURITY, [namespace("restricted")], [namespace("baseline")], "doubt"),
    "limit": ("maximum cpu usage per Container is 1", [RANGE], [RANGE], "refusal"),
    "limit-changes": ("maximum cpu usage per Container is 1", [RANGE], [thing("LimitRange")], "note"),
    "limit-lifts-no-policy": (POLICY, [RANGE], [], "refusal"),
    "rollout-frees-quota": ('pods "web-x" is forbidden: exceeded quota: team', [], [], "note"),
    "quota-of-many-namespaces": ('pods "web-x" is forbidden: exceeded quota: tenant', [], [], "doubt"),
    "quota-without-status": ('pods "web-x" is forbidden: status unknown for quota: team', [], [], "doubt"),
    "webhook-speaks-of-quota": (f"{WEBHOOK}: it is forbidden: exceeded quota: team", [], [], "refusal"),
    "webhook-speaks-of-limits": (f"{WEBHOOK}: cpu must be less than 1", [RANGE], [], "refusal"),
    "no-right": ('User "ci" cannot create resource "pods" in API group ""', [], [], "doubt"),
}


@pytest.mark.parametrize(("message", "old", "new", "want"), REFUSALS.values(), ids=REFUSALS)
async def test_only_a_lasting_refusal_fails_the_upgrade(message, old, new, want):
    tried = await HelmCluster(old, answer=refusing(message)).upgrade(revision(2, [*new, app()]))
    assert verdict(tried) == want


@pytest.mark.parametrize(
    ("message", "want"),
    [('namespaces "ns" not found', "note"), ('admission webhook "a.b" denied the request: no queue', "refusal")],
    ids=["new-namespace", "webhook"],
)
async def test_not_found_is_harmless_only_for_the_namespace(message, want):
    assert verdict(await HelmCluster(answer=refusing(message, 404)).upgrade(revision(2, [app()]))) == want


@pytest.mark.parametrize(("then", "want"), [("", "note"), (SECURITY, "refusal")])
async def test_a_new_account_hides_no_refusal_of_a_bare_pod(then, want):
    def answer(body):
        if body["kind"] == "Pod" and body["spec"].get("serviceAccountName"):
            return failure("serviceaccount not found")
        return refusing(then)(body) if then else None

    pod = thing("Pod", "web", spec=app(pod={"serviceAccountName": "data"})["spec"]["template"]["spec"])
    cluster = HelmCluster(served={"ServiceAccount/data": None}, answer=answer)
    assert verdict(await cluster.upgrade(revision(2, [], [thing("ServiceAccount"), pod]))) == want


ACCOUNT = thing("ServiceAccount")
ACCOUNTS = {
    "beside-it": ([ACCOUNT], True),
    "elsewhere": ([put(ACCOUNT, ("metadata", "namespace"), "other")], False),
    "nowhere": ([], False),
}


@pytest.mark.parametrize(("accounts", "want_found"), ACCOUNTS.values(), ids=ACCOUNTS)
@pytest.mark.parametrize("is_namespace_new", [False, True], ids=["old-namespace", "new-namespace"])
async def test_a_pod_needs_its_account_in_its_own_namespace(is_namespace_new, accounts, want_found):
    def answer(body):
        if body["kind"] == "Pod" and is_namespace_new:
            return failure('namespaces "ns" not found', 404)
        return failure("serviceaccount not found") if body.get("spec", {}).get("serviceAccountName") else None

    *_, web = await HelmCluster(answer=answer).upgrade(
        revision(2, [*accounts, app(pod={"serviceAccountName": "data"})])
    )
    assert bool(web.refusal or web.doubt) != want_found


def bare_pod(**spec):
    return thing("Pod", "web", spec=app(pod=spec)["spec"]["template"]["spec"])


async def test_a_bare_pod_is_not_checked_against_a_rule_of_the_release():
    assert verdict(await HelmCluster().upgrade(revision(2, [GUARD, bare_pod()]))) == "doubt"


@pytest.mark.parametrize("is_hook", [False, True], ids=["new-account", "name-of-an-old-hook"])
async def test_a_bare_pod_gets_its_sidecar_although_its_own_dry_run_fails(is_hook):
    def answer(body):
        if body["kind"] != "Pod":
            return None
        if "name" in body["metadata"] or body["spec"].get("serviceAccountName"):
            return failure("it exists", 409) if is_hook else failure("serviceaccount not found")
        body["spec"]["containers"].append({"name": "proxy"})
        return Response(201, msgspec.json.encode(body))

    release = revision(2, [], [bare_pod()]) if is_hook else revision(2, [ACCOUNT, bare_pod(serviceAccountName="data")])
    *_, pod = await HelmCluster(answer=answer).upgrade(release)
    assert [one["name"] for one in pod.body["spec"]["containers"]] == ["main", "proxy"]


@pytest.mark.parametrize(("kind", "want"), [("Job", "refusal"), ("DaemonSet", "doubt")])
async def test_the_release_lifts_nothing_for_an_earlier_hook(kind, want):
    tried = await HelmCluster([GUARD], answer=refusing(POLICY)).upgrade(revision(2, [], [app(kind)]))
    assert verdict(tried) == want


@pytest.mark.parametrize(
    ("message", "want_fix"),
    [("no PriorityClass with name data was found", "in an earlier release"), (SECURITY, "correct the Pod template")],
)
async def test_a_refused_hook_gets_its_own_fix(message, want_fix):
    printed = revision(2, [thing("PriorityClass")], [app("Job", pod={"priorityClassName": "data"})])
    hook, _ = await HelmCluster(answer=refusing(message)).upgrade(printed)
    assert hook.refusal.endswith(want_fix)


@pytest.mark.parametrize(
    ("rule", "want"),
    [(GUARD, "doubt"), (namespace("baseline"), "doubt"), (thing("ValidatingAdmissionPolicy", spec={}), "passes")],
    ids=["policy", "level", "policy-for-other-kinds"],
)
async def test_a_rule_that_the_release_brings_cannot_be_tried(rule, want):
    assert verdict(await HelmCluster().upgrade(revision(2, [rule, app()]))) == want


@pytest.mark.parametrize(("then", "want"), [("", "passes"), (SECURITY, "refusal"), (POLICY, "doubt")])
@pytest.mark.parametrize(
    ("kind", "field"), [("ServiceAccount", "serviceAccountName"), ("RuntimeClass", "runtimeClassName")]
)
async def test_an_object_that_the_release_creates_hides_no_later_refusal(kind, field, then, want):
    def answer(body):
        if body["kind"] == "Pod" and body["spec"].get(field):
            return failure("not found")
        return refusing(then)(body) if then else None

    tried = await HelmCluster(answer=answer).upgrade(revision(2, [thing(kind), app(pod={field: "data"})]))
    assert verdict(tried) == want


@pytest.mark.parametrize("pod", [{}, {"serviceAccountName": "data"}], ids=["default-account", "new-account"])
async def test_the_pod_that_comes_back_is_kept_beside_the_template(pod):
    def inject(body):
        if body["kind"] != "Pod":
            return None
        if body["spec"].get("serviceAccountName"):
            return failure("serviceaccount not found")
        body["spec"]["containers"].append({"name": "proxy"})
        return Response(201, msgspec.json.encode(body))

    _, tried = await HelmCluster(answer=inject).upgrade(revision(2, [thing("ServiceAccount"), app(pod=pod)]))
    assert tried.body["spec"] == app(pod=pod)["spec"]
    assert [one["name"] for one in admitted_spec(tried.body)["template"]["spec"]["containers"]] == ["main", "proxy"]


LOGIN = thing("Secret", "login", data={"word": ""})
TEMPORARY = put(LOGIN, ("metadata", "annotations"), {"helm.sh/hook-delete-policy": "hook-succeeded"})
REFERENCES = {
    "nobody": ([], [], None, "neither the release nor the cluster"),
    "cluster": ([], [], LOGIN, ""),
    "release": ([LOGIN], [], None, ""),
    "hook": ([], [LOGIN], None, ""),
    "temporary-hook": ([], [TEMPORARY], None, "deletes after its hooks"),
    "other-key": ([LOGIN | {"data": {"pass": ""}}], [], None, "has no key word"),
    "other-namespace": ([put(LOGIN, ("metadata", "namespace"), "other")], [], None, "neither"),
    "no-right": ([], [], failure("forbidden"), "may not look up"),
}


@pytest.mark.parametrize(("new", "hooks", "live", "want"), REFERENCES.values(), ids=REFERENCES)
async def test_a_required_secret_must_exist(new, hooks, live, want):
    web = app(main={"env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "login", "key": "word"}}}]})
    tried = await HelmCluster(served={"secrets/login": live}).upgrade(revision(2, [*new, web], hooks))
    warnings = of_upgrade(tried, "ns", "").warnings
    assert [want in warning for warning in warnings] == [True] * bool(want)


@pytest.mark.parametrize(("name", "want"), [("kube-root-ca.crt", "passes"), ("other", "doubt")])
async def test_a_new_namespace_gets_the_cluster_s_certificate(name, want):
    volumes = [{"name": "token", "projected": {"sources": [{"configMap": {"name": name}}]}}]
    web = app(pod={"volumes": volumes}, main={"volumeMounts": [{"name": "token"}]})
    assert verdict(await HelmCluster().upgrade(revision(2, [web]))) == want


async def test_only_the_secret_of_the_last_revision_is_read():
    """The release deletes one Secret, and its Pods use one of the cluster."""
    cluster = HelmCluster([thing("Secret")], {"secrets/login": LOGIN})
    await cluster.upgrade(revision(2, [app(main={"envFrom": [{"secretRef": {"name": "login"}}]})]))
    read = [path for path in cluster.read_in_full if "secret" in path.lower()]
    assert read == ["/api/v1/namespaces/ns/secrets/sh.helm.release.v1.r.v1"]


@pytest.mark.parametrize("needs_owner", [False, True], ids=["any-pod", "no-bare-pods"])
@pytest.mark.parametrize("is_new", [False, True], ids=["updated", "new"])
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet", "CronJob"])
@pytest.mark.parametrize("other", ["ServiceAccount", "Secret"])
async def test_a_webhook_finds_the_pod_s_owner(other, kind, is_new, needs_owner):
    old = [] if is_new else [app(kind, "old")]
    replica_set = put(thing("ReplicaSet", "web-1"), ("metadata", "ownerReferences"), [{}])
    stored = put(history("deployed")["items"][0], ("metadata", "name"), "data")
    existing = [(one["kind"], one["metadata"]["name"]) for one in (*old, replica_set, thing(other))]

    def answer(body):
        owners = [(one["kind"], one["name"]) for one in body["metadata"].get("ownerReferences", ())]
        if owners and owners[0] not in existing:
            return failure(WEBHOOK)
        return refusing(POLICY)(body) if needs_owner and not owners else None

    cluster = HelmCluster(old, answer=answer, listed={"ReplicaSet": [replica_set], other: [thing(other)]})
    cluster.served["/secrets"] = {"items": [stored]}
    assert verdict(await cluster.upgrade(revision(2, [app(kind)]))) == "passes"


async def test_a_stateful_pod_is_admitted_under_its_name_and_comes_back_under_a_free_one():
    def answer(body):
        return failure("already exists", 409) if body["metadata"]["name"] in ("web-0", "web-1") else None

    cluster = HelmCluster([app("StatefulSet", "old", replicas=2)], answer=answer)
    (tried,) = await cluster.upgrade(revision(2, [app("StatefulSet", replicas=2)]))
    assert [pod["metadata"]["name"] for pod in cluster.pods] == ["web-0", "web-2"]
    assert admitted_spec(tried.body)
