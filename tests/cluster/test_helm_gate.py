"""The dry runs of `simulate --helm` agree with what the real Helm then does."""

from copy import deepcopy

import msgspec
import pytest

from berth.application.helm import HelmRelease
from berth.application.values import get, put
from berth.embedded import try_release
from berth_server.objects.admitted_pods import admitted_spec
from testkit.cluster.forecasts.charts import WIDGET, definition_of, draw_chart, hook_of, template_of
from testkit.cluster.forecasts.helm import HARMLESS, judge_gate
from testkit.cluster.forecasts.worlds import App
from testkit.cluster.processes import install_crd
from testkit.cluster.realistic.objects import eventually
from testkit.cluster.terminal import Terminal

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(900)]


async def test_generated_charts(binaries, tmp_path):
    """These charts have hooks, hand edits and a Pod Security level, and no tie decides their end."""
    cases = await judge_gate(binaries, tmp_path, [draw_chart(48213, number) for number in (2, 26, 25)])
    assert [(case.outcome, case.exit_code) for case in cases] == [("refused", 3), (HARMLESS, 0), ("stuck", 3)], cases


def versions():
    """Return two versions of a chart. The second one removes, reorders and replaces fields."""
    web = App("default", "web", "Deployment").manifest()
    web["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": name, "value": "1"} for name in "ABC"]
    ports = [{"name": protocol.lower(), "port": 53, "protocol": protocol} for protocol in ("TCP", "UDP")]
    dns = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "dns"}, "spec": {"ports": ports}}
    new, other = deepcopy(web), App("default", "other", "Deployment").manifest()
    pod = new["spec"]["template"]["spec"]
    pod["containers"][0] |= {"env": [{"name": name, "value": "2"} for name in "DCA"], "resources": {}}
    pod["volumes"] = [{"name": "tmp", "configMap": {"name": "settings"}}]
    del pod["nodeSelector"]
    recreating = put(other, ("spec", "strategy"), {"type": "Recreate"})
    return [web, dns, other, WIDGET], [new, dns, recreating, WIDGET | {"spec": {"colour": "red"}}]


@pytest.mark.parametrize(("server_side", "want_refused"), [("true", ["other"]), ("false", [])])
async def test_the_objects_are_those_that_helm_stores(bare_cluster, tmp_path, server_side, want_refused):
    terminal, (old, new) = Terminal(bare_cluster, tmp_path), versions()
    install_crd(bare_cluster, definition_of("Widget"))
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")

    async def tried(objects, flags=""):
        (tmp_path / "chart/templates/all.yaml").write_text(template_of(objects))
        printed = await terminal.output(f"helm upgrade shop chart --dry-run=server -o json {flags}")
        release, kubeconfig = msgspec.json.decode(printed, type=HelmRelease), terminal.environment["KUBECONFIG"]
        results = await try_release(release, kubeconfig, "", as_user="", as_groups=(), force=False)
        return {one.body["metadata"]["name"]: one for one in results}

    async def specs():
        listed = await terminal.output("kubectl get deploy/web deploy/other service/dns widget/widget -o json")
        return {thing["metadata"]["name"]: thing["spec"] for thing in msgspec.json.decode(listed)["items"]}

    invalid = put(hook_of("w", "pre-install"), ("spec", "parallelism"), -1)
    first = await tried([*old, invalid], f"--install --create-namespace -n new --server-side={server_side}")
    assert [name for name, one in first.items() if one.refusal] == ["hook"]

    await terminal.output(f"helm install shop chart --no-hooks --server-side={server_side}")
    await terminal.output("kubectl set env deploy/web BY_HAND=1")
    before, results = await specs(), await tried(new)
    assert await specs() == before
    assert [name for name, one in results.items() if one.refusal] == want_refused
    assert [name for name, one in results.items() if one.is_unchanged] == ["dns"]
    assert (await terminal.run("helm upgrade shop chart")).returncode == len(want_refused)
    assert await specs() == before | {name: one.body["spec"] for name, one in results.items() if not one.refusal}


def injector():
    """Return a policy that adds a sidecar of 3 cpu to each Pod, and its binding."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    resources = "Object.spec.containers.resources{requests: {'cpu': '3'}}"
    sidecar = f"Object.spec.containers{{name: 'proxy', image: 'proxy', resources: {resources}}}"
    mutation = {
        "patchType": "ApplyConfiguration",
        "applyConfiguration": {"expression": f"Object{{spec: Object.spec{{containers: [{sidecar}]}}}}"},
    }
    policy = {"matchConstraints": {"resourceRules": [rule]}, "mutations": [mutation], "reinvocationPolicy": "Never"}
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "inject"}}
    return [
        head | {"kind": "MutatingAdmissionPolicy", "spec": policy},
        head | {"kind": "MutatingAdmissionPolicyBinding", "spec": {"policyName": "inject"}},
    ]


def limit_range(storage):
    limits = [{"type": "Container", "defaultRequest": {"ephemeral-storage": storage}}]
    return {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "defaults"}, "spec": {"limits": limits}}


async def test_the_pods_get_a_dry_run(bare_cluster, tmp_path):
    terminal = Terminal(bare_cluster, tmp_path)
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    (tmp_path / "injector.yaml").write_text(template_of(injector()))
    await terminal.output("""
        kubectl create -f injector.yaml
        kubectl label namespace default pod-security.kubernetes.io/enforce=baseline
        kubectl create clusterrole no-pods --verb '*' --resource deployments,secrets
        kubectl create clusterrolebinding no-pods --clusterrole no-pods --user ci
        helm install shop chart
    """)
    web = App("default", "web", "Deployment").manifest()

    async def tried(manifest, user="", beside=()):
        (tmp_path / "chart/templates/all.yaml").write_text(template_of([manifest, *beside]))
        printed = await terminal.output("helm upgrade shop chart --dry-run=server -o json")
        release = msgspec.json.decode(printed, type=HelmRelease)
        kubeconfig = terminal.environment["KUBECONFIG"]
        results = await try_release(release, kubeconfig, "", as_user=user, as_groups=(), force=False)
        return next(one for one in results if one.body["kind"] == manifest["kind"])

    async def has_sidecar():
        return len(admitted_spec((await tried(web)).body)["template"]["spec"]["containers"]) == 2

    await eventually("the policy to take effect", has_sidecar)
    assert "violates PodSecurity" in (await tried(put(web, ("spec", "template", "spec", "hostPID"), True))).refusal
    assert "allow this account to create Pods" in (await tried(web, "ci")).doubt

    async def storage_requests(default):
        spec = admitted_spec((await tried(web, beside=[limit_range(default)])).body)["template"]["spec"]
        return [get(container, "resources", "requests", "ephemeral-storage") for container in spec["containers"]]

    async def has_defaults():
        return await storage_requests("1Gi") == ["1Gi", "1Gi"]

    (tmp_path / "chart/templates/all.yaml").write_text(template_of([limit_range("1Gi")]))
    await terminal.output("helm upgrade shop chart")
    await eventually("the LimitRange to take effect", has_defaults)
    assert await storage_requests("2Gi") == [None, None]

    async def names_the_policy():
        return "while a quota is full; that concerns policy inject" in (await tried(web)).doubt

    await terminal.output("""
        kubectl create quota full --hard pods=0
        kubectl patch quota full --subresource status -p '{"status": {"hard": {"pods": "0"}, "used": {"pods": "0"}}}'
    """)
    await eventually("the quota to take effect", names_the_policy)
    daemons = put(App("default", "web", "DaemonSet").manifest(), ("spec", "template", "spec", "hostPID"), True)
    without_nodes = await tried(daemons)
    assert (without_nodes.refusal, without_nodes.doubt) == ("", "")
    assert "selects no Node" in without_nodes.caveats[0]
    assert await terminal.output("kubectl get pods,deployments -o name") == ""


async def test_a_list_that_fails_is_no_pass(bare_cluster, tmp_path):
    terminal = Terminal(bare_cluster, tmp_path)
    (tmp_path / "web.yaml").write_text(template_of([App("default", "web", "Deployment", replicas=0).manifest()]))
    await terminal.output("""
        kubectl create clusterrole little --verb list --resource pods,nodes
        kubectl create clusterrolebinding little --clusterrole little --user ci
    """)
    done = await terminal.run("berth simulate --update --exit-code --strict -f web.yaml --cluster kubernetes --as ci")
    assert done.returncode == 4
    assert done.stdout.splitlines()[-1].startswith("Not certain: you may not list")
