"""Tests `berth-server doctor` on a real API server, and that the rights it checks are enough for Berth to work."""

import asyncio
import json
import re
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trustme

from berth.cli.doctor.findings import State
from berth_server.app.components import build_kinds
from berth_server.app.doctor import examine
from berth_server.app.needs import needed_rights
from berth_server.config.file import Config, GroupsConfig, PodsConfig
from berth_server.config.loading import parse_config
from berth_server.config.resolve import resolve
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.objects.clock import SECOND
from testkit.cluster.api import Api, admin
from testkit.cluster.kruntimes import add_pod, beating, run_manifest
from testkit.cluster.processes import Cluster
from testkit.e2e.process import ANY_PORT, COMMAND, environment, process
from testkit.property.scheduler_configs import scheduler_config

pytestmark = pytest.mark.cluster
RBAC = "/apis/rbac.authorization.k8s.io/v1"


async def doctor(cluster: Cluster, *flags: str, user: str = "admin") -> tuple[int, str]:
    """Run doctor as `user`, and return its exit code and output."""
    command = [COMMAND, "doctor", "--kubeconfig", str(cluster.kubeconfig(user)), *flags]
    done = await asyncio.to_thread(
        subprocess.run, command, capture_output=True, text=True, env=environment(), timeout=60, check=False
    )
    assert not done.stderr
    return done.returncode, done.stdout


async def lease_of(api: Api, namespace: str, name: str, holder: str, *, seconds_ago: float = 1.0) -> None:
    """Create a Lease that was renewed `seconds_ago`."""
    renewed = (datetime.now(UTC) - timedelta(seconds=seconds_ago)).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    spec = {"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": renewed}
    path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
    await api.send("POST", path, {"metadata": {"name": name}, "spec": spec})


async def test_what_is_well(shared_cluster: Cluster) -> None:
    """Each check prints one `ok` line, and the exit code is 0."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        await lease_of(api, namespace, "berth", "berth-0_uuid")
        no_rescue = "--rescue-scheduled", "off"  # with it, a well cluster has the policy: see test_rescue_policy.py
        code, said = await doctor(shared_cluster, "--lease-namespace", namespace, "--auth", "kubernetes", *no_rescue)
    assert code == 0, said
    lines = said.splitlines()
    assert {line.split()[0] for line in lines} == {"ok"}
    assert f"ok       connection   {shared_cluster.url} is v1." in said
    assert f"{namespace}/berth is held by berth-0_uuid, renewed " in said
    assert [line.split()[1] for line in lines] == ["connection", "clock", "lease", "guard", "served", "rights"]
    settings = Settings(auth="kubernetes")
    rights = list(needed_rights(settings, Config(), Kinds(build_kinds(settings, Config())), namespace))
    assert lines[-1].endswith(f"needs and has: {len(rights)}")


@pytest.mark.parametrize("mode", ["off", "auto"])
async def test_what_berth_does_not_use_is_no_warning(bare_cluster: Cluster, mode: str) -> None:
    settings = Settings(kubeconfig=str(bare_cluster.kubeconfig("nobody")))
    config = parse_config(f"kinds: {{pod: {{mode: schedule}}, run: {{mode: {mode}}}}}")
    assert {each.check async for each in examine(settings, config) if each.state is not State.OK} == {"rights"}


async def test_what_is_missing_has_a_remedy(shared_cluster: Cluster) -> None:
    """Each missing right is reported with its fix, and the exit code is 1."""
    code, said = await doctor(shared_cluster, user="nobody")
    assert code == 1
    assert (
        "failed   rights       may not patch runs/status of kruntimes.io everywhere\n"
        "                      -> Add verb patch on resource runs/status of apiGroup kruntimes.io to Berth's role.\n"
    ) in said
    states = re.findall(r"^\w+", said, re.MULTILINE)
    assert said.count(" -> ") == len(states) - states.count("ok") > 10
    assert states == sorted(states, key=["failed", "warning", "ok"].index)


@pytest.mark.parametrize(
    ("kinds", "want_code", "want"),
    [
        pytest.param("{}", 0, "warning  kinds        there is nothing to schedule", id="defaults"),
        pytest.param("{pod: {mode: read}}", 0, "ok       add-on       runs.kruntimes.io v1alpha1 is not", id="auto"),
        pytest.param(
            "{run: {mode: schedule}}", 1, "-> Install kruntimes, or set kinds.run.mode to auto.", id="required"
        ),
        pytest.param("{pod: {mode: schedule}}", 0, "the API server drops spec.schedulingGroup", id="no-gate"),
        pytest.param("{run: {mode: off}, pod: {mode: schedule}}", 0, "ok       rights", id="off"),
    ],
)
async def test_without_kruntimes(bare_cluster: Cluster, tmp_path: Path, kinds: str, want_code: int, want: str) -> None:
    """A cluster without the CRDs is a failure only if the configuration requires them."""
    (tmp_path / "berth.yaml").write_text(f"kinds: {kinds}")
    code, said = await doctor(bare_cluster, "--config", str(tmp_path / "berth.yaml"))
    assert (code, want in said) == (want_code, True), said
    assert ("runs.kruntimes.io" in said) == ("off" not in kinds)


async def test_a_missing_optional_right_is_a_warning(shared_cluster: Cluster) -> None:
    """It names what Berth cannot do without that right."""
    settings = Settings(kubeconfig=str(shared_cluster.kubeconfig("nobody")))
    found = [each async for each in examine(settings, Config(pods=PodsConfig("read")))]
    assert {(each.state, each.says) for each in found if each.check == "rights" and "csinodes" in each.says} == {
        (State.WARNING, f"may not {verb} csinodes of storage.k8s.io everywhere, so Pods with CSI volumes are not bound")
        for verb in ("list", "watch")
    }


async def test_a_missing_right_to_bind_volumes_is_a_warning(shared_cluster: Cluster) -> None:
    settings = Settings(kubeconfig=str(shared_cluster.kubeconfig("nobody")))
    found = [each async for each in examine(settings, Config(pods=PodsConfig("schedule", ("berth",))))]
    about_volumes = [each for each in found if "may not patch persistentvolume" in each.says]
    assert [(each.state, "so Pods whose claims" in each.says) for each in about_volumes] == [(State.WARNING, True)] * 2


async def test_the_other_scheduler_is_named(shared_cluster: Cluster) -> None:
    """Doctor fails if that scheduler renews its Lease in any namespace, unless Berth shares the Lease."""
    name = "kruntimes-scheduler.kruntimes.com"
    async with admin(shared_cluster) as api:
        gone, there = await api.new_namespace(), await api.new_namespace()
        await lease_of(api, gone, name, "old-scheduler", seconds_ago=300)
        await lease_of(api, there, name, "kruntimes-scheduler-0")
        code, said = await doctor(shared_cluster)
        assert code == 1
        assert f"failed   lease        {there}/{name} is held by kruntimes-scheduler-0, renewed" in said
        assert f"-> Stop that scheduler, or share its Lease: --lease-name {name} --lease-namespace {there}." in said
        assert "old-scheduler" not in said
        code, said = await doctor(shared_cluster, "--lease-name", name, "--lease-namespace", there)
        assert code == 0, said
        assert f"warning  lease        {there}/{name} is held by the scheduler of kruntimes" in said
        for namespace in (gone, there):
            await api.send("DELETE", f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}")


@pytest.mark.parametrize(
    ("off", "want"),
    [
        pytest.param(0, State.OK, id="right"),
        pytest.param(60, State.FAILED, id="ahead"),
        pytest.param(-60, State.FAILED, id="behind"),
    ],
)
async def test_clocks(shared_cluster: Cluster, off: int, want: State) -> None:
    """Doctor compares the local clock with the API server's."""
    settings = Settings(kubeconfig=str(shared_cluster.kubeconfig()))
    now = round(datetime.now(UTC).timestamp() + off) * SECOND
    [found] = [each async for each in examine(settings, Config(), now=now) if each.check == "clock"]
    assert found.state is want
    assert ("ahead of" in found.says) == (off > 0) or not off


async def test_certificates(shared_cluster: Cluster, tmp_path: Path) -> None:
    """An expired or unparsable certificate is a failure, and one that expires soon is a warning."""
    authority = trustme.CA()
    for name, days in (("good", 300), ("soon", 5), ("over", -5)):
        until = datetime.now(UTC) + timedelta(days=days)
        issued = authority.issue_cert("localhost", not_before=until - timedelta(days=900), not_after=until)
        issued.cert_chain_pems[0].write_to_path(tmp_path / name)
    (tmp_path / "none").write_text("nonsense")
    found = {}
    for name in ("good", "soon", "over", "none"):
        settings = Settings(
            kubeconfig=str(shared_cluster.kubeconfig()),
            tls_cert_file=tmp_path / name,
            tls_key_file=tmp_path / "key",
            auth="none",
        )
        [one] = [each async for each in examine(settings, Config()) if each.check == "certificate"]
        found[name] = one.state
    assert found == {"good": State.OK, "soon": State.WARNING, "over": State.FAILED, "none": State.FAILED}


async def test_an_api_server_that_is_away(shared_cluster: Cluster) -> None:
    """Doctor reports a single failed check, with a remedy."""
    kubeconfig = shared_cluster.kubeconfig(server="https://127.0.0.1:1")
    found = [each async for each in examine(Settings(kubeconfig=str(kubeconfig)), Config())]
    assert [(each.check, each.state) for each in found] == [("connection", State.FAILED)]
    assert found[0].remedy


async def test_the_rights_are_enough(shared_cluster: Cluster) -> None:
    """With only the rights that doctor checks, Berth becomes leader, places a Run, and passes doctor."""
    settings = Settings()
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        kinds = Kinds(build_kinds(settings, Config()))
        rules = [
            {"apiGroups": [each.api.group], "resources": [each.resource], "verbs": [each.verb]}
            | ({"resourceNames": [each.name]} if each.name else {})
            for each in needed_rights(settings, Config(), kinds, namespace)
        ]
        await api.send("POST", f"{RBAC}/clusterroles", {"metadata": {"name": namespace}, "rules": rules})
        subject = {"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "nobody"}
        reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": namespace}
        binding = {"metadata": {"name": namespace}, "roleRef": reference, "subjects": [subject]}
        await api.send("POST", f"{RBAC}/clusterrolebindings", binding)
        flags = ("--kubeconfig", str(shared_cluster.kubeconfig("nobody")), "--lease-namespace", namespace)
        pod = await add_pod(api, namespace, "p", {"runs": 1})
        await api.create(run_manifest(namespace, "a"))
        async with beating(api, [pod]):
            with process(*flags, "--listen", "127.0.0.1:0", "--metrics-listen", "off") as server:
                await asyncio.to_thread(server.until, "leading")
                async with asyncio.timeout(40):
                    while (await api.get("Run", namespace, "a")).get("status", {}).get("phase") != "Scheduled":
                        await asyncio.sleep(0.1)
        code, said = await doctor(shared_cluster, "--lease-namespace", namespace, user="nobody")
        await api.send("DELETE", f"{RBAC}/clusterrolebindings/{namespace}")
        await api.clear(namespace)
    assert code == 0, said


async def test_groups_are_checked(shared_cluster: Cluster) -> None:
    """With groups enabled, doctor checks that their API is served and that their rights are granted."""
    settings = Settings(kubeconfig=str(shared_cluster.kubeconfig()))
    found = [each async for each in examine(settings, Config(groups=GroupsConfig("v1beta1", "off")))]
    assert {each.check for each in found if "podgroups" in each.says} == {"served", "rights"}


async def test_a_running_kube_scheduler_is_found(shared_cluster: Cluster, tmp_path: Path) -> None:
    """It is a failure unless Berth shares its Lease, or the Lease has expired."""
    (tmp_path / "berth.yaml").write_text("kinds: {pod: {mode: schedule}}")

    async def findings(namespace: str, **flags: str) -> list[State]:
        file = scheduler_config(leaderElection={"resourceNamespace": namespace})
        (tmp_path / "s.json").write_text(json.dumps(file))
        flags |= {"config": str(tmp_path / "berth.yaml"), "scheduler_config": str(tmp_path / "s.json")}
        settings, config = resolve(flags | {"kubeconfig": str(shared_cluster.kubeconfig())}, {})
        return [line.state async for line in examine(settings, config) if f"{namespace}/kube-scheduler" in line.says]

    async with admin(shared_cluster) as api:
        running, stopped = await api.new_namespace(), await api.new_namespace()
        await lease_of(api, running, "kube-scheduler", "cp1")
        await lease_of(api, stopped, "kube-scheduler", "cp1", seconds_ago=90)
    assert await findings(running) == [State.FAILED]
    assert await findings(running, lease_namespace=running, lease_name="kube-scheduler") == [State.OK]
    assert await findings(stopped) == [State.OK]


@pytest.mark.parametrize(("mebibytes", "want"), [(0, []), (200, [State.WARNING]), (4096, [])])
async def test_a_memory_limit_that_is_too_low_for_the_cluster(shared_cluster, monkeypatch, mebibytes, want):
    monkeypatch.setattr("berth_server.app.doctor.memory_limit", lambda: mebibytes * 2**20)
    findings = examine(Settings(kubeconfig=str(shared_cluster.kubeconfig())), Config(pods=PodsConfig("read")))
    assert [finding.state async for finding in findings if finding.check == "memory"] == want


@pytest.mark.slow
async def test_a_missing_driver_is_named_until_it_is_back(shared_cluster: Cluster) -> None:
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        await api.create(run_manifest(namespace, "waits"))
    lease = "--lease-namespace", namespace
    flags = "--kubeconfig", str(shared_cluster.kubeconfig()), *lease, "--driver", "off", "--log-format", "json"

    async def until_named(*, is_named):
        async with asyncio.timeout(120):
            while ("failed   driver" in (await doctor(shared_cluster, *lease))[1]) != is_named:
                await asyncio.sleep(2)

    with process(*flags, "--listen", ANY_PORT, "--metrics-listen", "off") as server:
        address = server.until_serving()
        await until_named(is_named=True)
        with process("--target", address, verb="drive"):
            await until_named(is_named=False)


@pytest.mark.parametrize(("writer", "want"), [("holder", True), ("crashed", False)])
async def test_only_the_holder_of_the_lease_can_miss_its_driver(shared_cluster: Cluster, writer, want) -> None:
    """A leader of 0.13.0 leaves the annotation of its predecessor."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        await lease_of(api, namespace, "berth", "holder", seconds_ago=0)
        path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/berth"
        change = {"metadata": {"annotations": {"berth.dev/no-driver": writer}}}
        await api.send("PATCH", path, change, content_type="application/merge-patch+json")
    assert ("failed   driver" in (await doctor(shared_cluster, "--lease-namespace", namespace))[1]) == want
