"""What `simulate --helm` makes of an API server's answers. `tests/cluster` has the real one."""

import gzip

import msgspec
import pytest

from berth.application import InputError
from berth.application.helm import ReleaseInfo, of_upgrade
from berth.application.values import put
from berth_server.app.errors import StartError
from berth_server.kube.client.exchange import Response
from testkit.fakes.helm import HelmCluster, history, release_secret, revision, thing
from testkit.forecasting.releases import DATA, release


@pytest.fixture
def upgrade():
    """The `old` objects and the hooks exist. With a `status`, each write fails."""

    async def run(old, new, hooks=(), status=None, served=None):
        answer = status and Response(status["code"], msgspec.json.encode(status))
        return await HelmCluster(old, served or {}, lambda _: answer).upgrade(revision(2, new, hooks))

    return run


@pytest.mark.parametrize("code", [400, 422, 500])
@pytest.mark.parametrize(("kind", "want_quoted"), [("Secret", False), ("ConfigMap", True)])
async def test_a_refusal_does_not_quote_a_secret(upgrade, code, kind, want_quoted):
    status = {"code": code, "message": 'data.key: "hunter2"', "details": {"causes": [{"field": "data.key"}]}}
    tried = await upgrade([thing(kind)], [thing(kind), thing(kind, "new")], [thing(kind, "hook")], status)
    assert [("data.key" in one.refusal, "hunter2" in one.refusal) for one in tried] == [(True, want_quoted)] * 3


@pytest.mark.parametrize(("code", "want"), [(409, (False, False)), (403, (False, True)), (422, (True, False))])
async def test_a_hook_that_still_exists(upgrade, code, want):
    (hook,) = await upgrade([], [], [thing("Job")], {"code": code})
    assert (bool(hook.refusal), bool(hook.doubt)) == want


@pytest.mark.parametrize("code", [429, 503])
async def test_a_hook_does_not_pass_unchecked(upgrade, code):
    with pytest.raises(StartError, match=str(code)):
        await upgrade([], [], [thing("Job")], {"code": code})


@pytest.mark.parametrize(("api_version", "want_refused"), [("v1", True), ("example.com/v1", False)])
async def test_a_new_crd_excuses_only_its_own_objects(upgrade, api_version, want_refused):
    crd = thing("CustomResourceDefinition", spec={"group": "example.com", "names": {"kind": "Service"}})
    _, service = await upgrade([], [crd, thing("Service", apiVersion=api_version)], status={"code": 422})
    assert bool(service.refusal) == want_refused


@pytest.mark.parametrize(
    ("metadata", "want"),
    [
        pytest.param({}, 1, id="deleted"),
        pytest.param({"annotations": {"helm.sh/resource-policy": "keep"}}, 0, id="kept"),
        pytest.param({"name": "other"}, 0, id="unused"),
        pytest.param({"namespace": "other"}, 0, id="elsewhere"),
    ],
)
@pytest.mark.parametrize(
    ("kind", "field", "value"),
    [("PersistentVolumeClaim", "volumes", DATA), ("ServiceAccount", "serviceAccountName", "data")],
)
async def test_a_release_drops_what_its_pods_need(upgrade, metadata, want, kind, field, value):
    dropped = thing(kind)
    dropped["metadata"] |= metadata
    workload = put(release(), ("spec", "template", "spec", field), value)
    tried = await upgrade([dropped, workload], [workload])
    assert len(of_upgrade(tried, "ns", "").warnings) == want


ACCOUNT = [thing("ServiceAccount")]


@pytest.mark.parametrize(
    ("old", "hooks", "want"), [([], [], 1), (ACCOUNT, [], 0), ([], ACCOUNT, 0)], ids=["new", "exists", "hook"]
)
async def test_a_hook_runs_before_the_releases_service_account_exists(upgrade, old, hooks, want):
    hook = thing("Pod", spec={"serviceAccountName": "data"})
    tried = await upgrade(old, ACCOUNT, [*hooks, hook])
    assert len(of_upgrade(tried, "ns", "").warnings) == want


def mounted(**source):
    return {"volumes": [{"name": "v", **source}], "containers": [{"volumeMounts": [{"name": "v"}]}]}


def uses(kind, **options):
    field, reference = kind[0].lower() + kind[1:], {"name": "data", **options}
    return {
        "env": {"containers": [{"env": [{"valueFrom": {f"{field}KeyRef": reference}}]}]},
        "envFrom": {"initContainers": [{"envFrom": [{f"{field}Ref": reference}]}]},
        "volume": mounted(**{field: {"secretName" if kind == "Secret" else "name": "data", **options}}),
        "projected": mounted(projected={"sources": [{field: reference}]}),
        "unmounted": mounted(projected={"sources": [{field: reference}]}) | {"containers": []},
    }


@pytest.mark.parametrize("optional", [False, True])
@pytest.mark.parametrize("use", uses("Secret"))
@pytest.mark.parametrize("kind", ["ConfigMap", "Secret"])
async def test_pods_need_their_configuration(upgrade, kind, use, optional):
    pod, both = thing("Pod", spec=uses(kind, optional=optional)[use]), [thing("ConfigMap"), thing("Secret")]
    want = [] if optional or use == "unmounted" else [f"Pod data: its Pods need {kind} data"]
    later_hooks = await upgrade([], [], [pod, *both], served={f"{kind}/data": None})
    for tried in (await upgrade(both, [pod]), await upgrade([], both, [pod]), later_hooks):
        assert [warning.partition(",")[0] for warning in of_upgrade(tried, "ns", "").warnings] == want


CRD = thing("CustomResourceDefinition", spec={"group": "example.com", "names": {"kind": "Widget"}})
BINDING = thing("RoleBinding", roleRef={"kind": "Role", "name": "reader"})
EXCUSED = {
    "role": ([thing("Role", "reader"), BINDING], [], 403),
    "quota": ([thing("ResourceQuota"), thing("PersistentVolumeClaim")], [], 403),
    "hook": ([], [thing("Role", "reader"), BINDING], 403),
    "namespace": ([thing("Namespace", "ns"), thing("ConfigMap")], [], 404),
    "crd": ([CRD, thing("Widget", apiVersion="example.com/v2")], [], 404),
}


@pytest.mark.parametrize(("new", "hooks", "code"), EXCUSED.values(), ids=EXCUSED)
async def test_an_object_that_was_not_validated_has_a_note(upgrade, new, hooks, code):
    _, tried = await upgrade([], new, hooks, {"code": code})
    assert (bool(tried.why_unvalidated), tried.refusal, tried.doubt) == (True, "", "")


PACKED = gzip.compress(b"{}", mtime=0)
CORRUPT = {
    "no-data": thing("Secret", "r.v1"),
    "no-base64": thing("Secret", "r.v1", data={"release": "YQ=="}),
    "no-gzip": release_secret(b"text"),
    "cut": release_secret(PACKED[:12]),
    "garbled": release_secret(PACKED[:10] + b"\xff" * 9),
    "no-release": release_secret(PACKED),
}


@pytest.mark.parametrize("stored", CORRUPT.values(), ids=CORRUPT)
async def test_a_corrupt_release_is_named(upgrade, stored):
    with pytest.raises(StartError, match=r"Secret ns/r\.v1: data\.release"):
        await upgrade([], [], served={"r.v1": stored})


@pytest.mark.parametrize(("driver", "served"), [("sql", {}), ("", {"/secrets": {}})], ids=["exported", "only-for-helm"])
async def test_another_storage_driver_is_named(upgrade, monkeypatch, driver, served):
    monkeypatch.setenv("HELM_DRIVER", driver)
    with pytest.raises(StartError, match="HELM_DRIVER"):
        await upgrade([], [], served=served)


async def test_a_null_entry_in_the_last_revision_is_named(upgrade):
    schemas = {"v1.ServiceAccount": {"properties": {"secrets": {"x-kubernetes-patch-merge-key": "name"}}}}
    kinds = [{"kind": "ServiceAccount", "name": "ServiceAccount", "namespaced": True}]
    old, new = (thing("ServiceAccount", secrets=[entry]) for entry in (None, {"name": "a"}))
    (tried,) = await upgrade([old], [new], served={"/v1": {"resources": kinds, "components": {"schemas": schemas}}})
    assert "null entry in secrets" in tried.doubt


async def test_a_null_object_in_the_last_revision_is_an_error(upgrade):
    with pytest.raises(InputError, match="needs apiVersion"):
        await upgrade([thing("List", items=[None])], [])


OTHER_CLUSTERS = {
    "behind": ({"version": 4}, history("deployed"), "is at revision 1, but Helm saw 3"),
    "ahead": ({}, history("deployed", "failed"), "is at revision 2, but Helm saw 1"),
    "same-revision": ({"info": ReleaseInfo("2026-01-01T00:00:00.5Z")}, history("deployed"), "was installed at"),
    "not-installed": ({}, history(), "has no Secret"),
    "only-here": ({"version": 1}, history("deployed"), "is installed already"),
}


@pytest.mark.parametrize(("fields", "secrets", "want"), OTHER_CLUSTERS.values(), ids=OTHER_CLUSTERS)
async def test_the_dry_run_of_another_cluster_is_refused(fields, secrets, want):
    printed = msgspec.structs.replace(revision(2, []), **fields)
    with pytest.raises(StartError, match=f"in context staging, release ns/r {want}.*--context"):
        await HelmCluster(served={"/secrets": secrets}).upgrade(printed)


async def test_a_failed_revision_does_not_hide_the_deployed_one():
    cluster = HelmCluster([thing("ConfigMap")], {"/secrets": history("deployed", "failed")})
    (tried,) = await cluster.upgrade(revision(3, []))
    assert tried.is_dropped


@pytest.mark.parametrize(("hidden", "want_warnings"), [(1, 0), (2, 1)], ids=["same-secrets", "one-more"])
async def test_a_hidden_secret_is_not_deleted(hidden, want_warnings):
    pod = thing("Pod", spec=uses("Secret")["envFrom"])
    printed = revision(2, [pod])
    marks = "\n---\n# HIDDEN: The Secret output has been suppressed" * hidden
    cluster = HelmCluster([thing("Secret")], {"secrets/data": thing("Secret")})
    tried = await cluster.upgrade(msgspec.structs.replace(printed, manifest=printed.manifest + marks))
    warnings = of_upgrade(tried, "ns", "").warnings
    assert ["--hide-secret" in warning for warning in warnings] == [True] * want_warnings


@pytest.mark.parametrize(
    ("header", "is_edited", "want"),
    [
        pytest.param(r'299 - "unknown field \"sice\""', True, ('the API server drops the unknown field "sice"', ())),
        pytest.param(r'299 - "unknown field \"sice\""', False, ("", ())),
        pytest.param('299 - "old", 299 - "older"', True, ("", ("old", "older"))),
    ],
    ids=["unknown-field", "unchanged-object", "deprecation"],
)
async def test_the_warnings_of_a_changed_object_are_reported(header, is_edited, want):
    old = thing("ConfigMap")
    cluster = HelmCluster([old], answer=lambda _: Response(200, msgspec.json.encode(old), warnings=(header,)))
    (tried,) = await cluster.upgrade(revision(2, [old | {"sice": 1} if is_edited else old]))
    assert (tried.doubt, tried.api_warnings) == want


@pytest.mark.parametrize(
    ("policy", "want_refused"), [("", True), ("before-hook-creation", True), ("hook-failed", False)]
)
async def test_helm_cannot_delete_a_nameless_hook(upgrade, policy, want_refused):
    metadata = {"generateName": "a-", "annotations": {"helm.sh/hook-delete-policy": policy}}
    (tried,) = await upgrade([], [], [thing("Job", metadata=metadata)])
    assert ("generateName" in tried.refusal) == want_refused


@pytest.mark.parametrize(("old", "new", "want_doubt"), [(30000, 80, True), (80, 80, False), (80, 32767, False)])
async def test_a_new_node_port_outside_the_usual_range_is_in_doubt(upgrade, old, new, want_doubt):
    before, after = (thing("Service", spec={"ports": [{"nodePort": port}]}) for port in (old, new))
    (tried,) = await upgrade([before], [after])
    assert ("nodePort" in tried.doubt) == want_doubt


async def test_a_node_port_that_the_api_server_fills_in_is_no_finding():
    stored = Response(201, msgspec.json.encode(thing("Service", spec={"ports": [{"nodePort": 32768}]})))
    (tried,) = await HelmCluster(answer=lambda _: stored).upgrade(revision(2, [thing("Service")]))
    assert not tried.doubt


@pytest.mark.parametrize(
    ("role", "binding"),
    [
        pytest.param(thing("Role", "writer"), BINDING, id="another-name"),
        pytest.param(thing("ClusterRole", "reader"), BINDING, id="another-kind"),
        pytest.param(
            thing("ClusterRole", "reader"),
            thing("ClusterRoleBinding", roleRef={"kind": "ClusterRole", "name": "admin"}),
            id="cluster-wide",
        ),
    ],
)
async def test_only_its_own_role_excuses_a_refused_binding(upgrade, role, binding):
    _, tried = await upgrade([], [role, binding], [], {"code": 403})
    assert "the API server refuses it" in tried.refusal
