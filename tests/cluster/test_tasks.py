"""The manual's tasks, followed as printed on a real API server."""

import asyncio
import json
import re
import sys

import pytest
import trustme
import yaml

from berth_server.config.file import Config, GroupsConfig, PodsConfig
from testkit.chart.installed import NAMESPACE, PATIENT_LEASE, server_kubeconfig, write_server_files
from testkit.cluster.api import admin as admin_api
from testkit.cluster.berth import serving
from testkit.cluster.controllers import controlling
from testkit.cluster.gates import admission_flags, workload_flags
from testkit.cluster.kruntimes import add_pod, run_manifest
from testkit.cluster.kubelet import fake_kubelet
from testkit.cluster.processes import CRDS, install_crd
from testkit.cluster.realistic.objects import eventually
from testkit.cluster.terminal import Terminal
from testkit.e2e.process import ANY_PORT, process
from testkit.files import markdown
from testkit.groups.declared_gangs import COSCHEDULING, crd_of
from testkit.objects.manifests import node_manifest, pod_manifest
from testkit.programs.ports import free_port

pytestmark = pytest.mark.cluster
TASKS = markdown.ROOT / "docs" / "tasks"
FLAGS = (*admission_flags("ServiceAccount"), "--advertise-address=127.0.0.1")
PODS = "/api/v1/namespaces/default/pods"
FULL_QUOTA = {"status": {"hard": {"pods": "2"}, "used": {"pods": "2"}}}


async def test_each_gang_starts(bare_cluster_of, tmp_path):
    """The cluster has only the gates and the CRD that the page asks for."""
    versions, gates = workload_flags({"GenericWorkload", "WorkloadWithJob"})
    cluster = bare_cluster_of("1.38", flags=(*FLAGS, versions, gates))
    install_crd(cluster, crd_of(COSCHEDULING, has_status=True))
    config = Config(pods=PodsConfig(mode="schedule"), groups=GroupsConfig("v1beta1"))
    with controlling(cluster, "job", "statefulset", flags=(gates,)):
        async with fake_kubelet(cluster) as kubelet, serving(cluster.kubeconfig(), config=config):
            await kubelet.add_node("node-1", {"cpu": "16"})
            await Terminal(cluster, tmp_path).follow(TASKS / "training-gang.md")


async def test_the_workload_guide_ends_with_a_running_gang(chart, bare_cluster_of, tmp_path):
    """The API server gets just the flags on the page, and Berth has just the rights of a set-up of the chart."""
    page = TASKS / "workload-guide.md"
    cluster = bare_cluster_of("1.38", flags=(*FLAGS, *re.findall(r"`(--\S+)`", page.read_text())))
    values = [f"--values={markdown.ROOT}/examples/helm/second-scheduler.yaml"]
    write_server_files(chart.install(cluster.kubeconfig(), NAMESPACE, flags=values), tmp_path)
    source = ("--config", str(tmp_path / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, tmp_path))
    ports = ("--listen", ANY_PORT, "--health-listen", ANY_PORT, "--metrics-listen", "off")
    terminal = Terminal(cluster, tmp_path)
    with process(*source, *ports, *PATIENT_LEASE):
        async with fake_kubelet(cluster) as kubelet:
            await kubelet.add_node("node-1", {"cpu": "16"}, labels={"dedicated": "berth"})
            await terminal.follow(page)
            await until_prints(terminal, "kubectl get podgroup demo -o jsonpath={..conditions[*].status}", "True")
    await terminal.output("python examples/gang_controller.py demo")  # a second pass does no harm


def commands_of(page):
    """Return a page's calls of kubectl and helm. No kubelet starts Pods here, so Helm waits for no Pod or Job."""
    text = (TASKS / page).read_text().replace("\\\n", "").replace(" --wait", "")
    text = re.sub(r"helm (uninstall|upgrade) berth ", r"\g<0>--no-hooks ", text)
    return re.findall(r"^ *(?:\$ )?((?:kubectl|helm) .*)", text, re.MULTILINE)


async def test_the_commands_for_kruntimes(bare_cluster_of, tmp_path):
    """Objects stand in for kruntimes, whose programs the tests cannot build."""
    terminal = Terminal(bare_cluster_of("1.38", flags=FLAGS), tmp_path)
    (tmp_path / "charts").symlink_to(markdown.ROOT / "charts")
    (tmp_path / "askers.yaml").write_text(*markdown.examples("tasks/ask-from-a-pod", "yaml"))
    await terminal.output(f"""
        kubectl apply -f {CRDS}
        kubectl wait crd --all --for condition=Established
        kubectl apply -f examples/cluster
        kubectl create namespace data
        kubectl -n data run python-2 --image python -l runtime=python \
            --overrides '{{"spec": {{"serviceAccountName": "kruntimes-runtimed"}}}}'
        kubectl create namespace kruntimes-system
        kubectl -n kruntimes-system create deployment kruntimes-scheduler --image scheduler
        echo '{{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {{"name": "kruntimes-scheduler.kruntimes.com"}}}}' | kubectl -n kruntimes-system create -f -
    """)
    *there_and_back, uninstall, keep_for_pods, copy = commands_of("migrating.md")
    find_account, allow_account = commands_of("ask-from-a-pod.md")

    assert (await terminal.output(find_account)).split() == ["data", "kruntimes-runtimed"]
    # test_guard.py and test_runtime_scaler.py run the other commands of these two pages.
    install_scaler = commands_of("scale-a-runtime.md")[-3:]
    scaling = *commands_of("change-a-runtime.md")[-2:], *install_scaler
    for command in (copy, *there_and_back, allow_account, *scaling, keep_for_pods, uninstall):
        await terminal.output(command)
    assert "hello" in await terminal.output("berth get runs -A --cluster cluster.json")


async def test_the_switch_back_outlasts_the_next_deployment_of_kruntimes(bare_cluster_of, tmp_path):
    """Berth has its separate driver. A manifest stands in for kruntimes, and the test edits it where the page does."""
    cluster = bare_cluster_of("1.38", flags=FLAGS)
    terminal = Terminal(cluster, tmp_path)
    (tmp_path / "charts").symlink_to(markdown.ROOT / "charts")
    _check_lease, install, stop_old, *switch_back, _keep_for_pods, _copy = commands_of("migrating.md")
    in_namespace = "kubectl -n kruntimes-system"
    list_pods = f"{in_namespace} get pods -o jsonpath={{..containers[*].name}}"

    async def deploy_kruntimes(replicas):
        create = f"{in_namespace} create deployment kruntimes-scheduler --image scheduler --replicas {replicas}"
        await terminal.output(f"{create} --dry-run=client -o yaml | {in_namespace} apply -f -")

    with controlling(cluster, "deployment", "replicaset", "serviceaccount", "garbage-collector"):
        await terminal.output("kubectl create namespace kruntimes-system")
        await deploy_kruntimes(replicas=2)
        await terminal.output(install)
        await terminal.output(stop_old)
        await deploy_kruntimes(replicas=0)
        await until_prints(terminal, list_pods, "^(?!.*scheduler).*driver")

        before_commands = (TASKS / "migrating.md").read_text().partition("## Switch back")[2].partition("```")[0]
        restored = 2 if "First restore `scheduler.replicas`" in before_commands else 0
        await deploy_kruntimes(replicas=restored)
        for command in switch_back:
            await terminal.output(command)
        await deploy_kruntimes(replicas=restored)
        await until_prints(terminal, list_pods, "^scheduler scheduler$")


def choose_ports(terminal):
    """Keep a server that a page starts off the default ports, and point the command line at that server."""
    address = f"127.0.0.1:{free_port()}"
    terminal.environment |= {"BERTH_LISTEN": address, "BERTH_SERVER": address, "BERTH_METRICS_LISTEN": "off"}


async def until_prints(terminal, command, pattern):
    async def has_printed():
        return re.search(pattern, (await terminal.run(command)).stdout)

    await eventually(f"{pattern} from {command}", has_printed)


async def test_a_trial_places_runs_only_in_memory(bare_cluster_of, tmp_path):
    cluster = bare_cluster_of("1.38", flags=FLAGS)
    terminal = Terminal(cluster, tmp_path)
    choose_ports(terminal)
    await terminal.output(f"kubectl apply -f {CRDS}; kubectl wait crd --all --for condition=Established")
    async with admin_api(cluster) as api:
        await api.create(run_manifest("default", "first"))
        await api.create(run_manifest("default", "second"))
        await add_pod(api, "default", "py-0", {"runs": 1})
    copy = commands_of("migrating.md")[-1]

    await terminal.output(copy)
    with terminal.running("berth-server serve --cluster cluster.json --show"):
        await until_prints(terminal, "berth get runs -A", "first .*Scheduled .*py-0")
        assert "second" in await terminal.output("berth why -A")
    assert await terminal.output("kubectl get runs -o jsonpath={..assignedPod}") == ""


async def test_the_extender_on_one_machine(binaries, bare_cluster_of, tmp_path):
    cluster = bare_cluster_of("1.38", flags=FLAGS)
    terminal = Terminal(cluster, tmp_path)
    choose_ports(terminal)
    terminal.environment["PATH"] = f"{binaries.scheduler.parent}:{terminal.environment['PATH']}"
    await terminal.output('mkdir .kube; cp "$KUBECONFIG" .kube/config')
    page = (TASKS / "extend-kube-scheduler.md").read_text().replace("8888", str(free_port()))
    serve, configure, schedule = "".join(markdown.blocks(page, "sh")[:2]).splitlines()
    (want_config,) = markdown.blocks(page.replace("/home/you", str(tmp_path)), "yaml")
    cluster.call("POST", "/api/v1/nodes", node_manifest("n1", 4))
    cluster.call("POST", PODS, pod_manifest("web", 1))

    await terminal.output(configure)
    assert (tmp_path / "scheduler.yaml").read_text() == want_config
    with terminal.running(serve), terminal.running(f"{schedule} --secure-port=0"):
        await until_prints(terminal, "kubectl get pod web -o jsonpath={.spec.nodeName}", "n1")


async def test_the_questions_about_your_own_objects(bare_cluster_of, tmp_path):
    """A Pod and a Job of higher priority want the only Node, which is full. No controller runs."""
    cluster = bare_cluster_of("1.38", flags=FLAGS)
    terminal = Terminal(cluster, tmp_path)
    choose_ports(terminal)
    await terminal.output("""
        kubectl create priorityclass urgent --value 1000
        kubectl create deployment shop --image shop
        mkdir app
        sed '/berth.dev/d; s/schedulerName: berth/priorityClassName: urgent/; s/metadata:$/metadata: {}/' \
            examples/gangs/job.yaml > job.yaml
        cp job.yaml app
        echo 'kinds: {pod: {mode: schedule}}' > berth.yaml
    """)
    cluster.call("POST", "/api/v1/nodes", node_manifest("n1", 4))
    cluster.call("POST", PODS, pod_manifest("victim", 4, nodeName="n1"))
    cluster.call("POST", PODS, pod_manifest("web", 1))
    of_pod, of_workload, of_all = (
        markdown.examples("tasks/pending-pod", "text")[0].replace("NAMESPACE", "default").splitlines()
    )
    preempt, simulate = markdown.examples("tasks/preview-preemption", "text")[0].splitlines()

    with terminal.running("berth-server serve --leader-elect off --config berth.yaml"):
        await until_prints(terminal, simulate, "4 of 4")
    del terminal.environment["BERTH_SERVER"]
    assert "pod/web is Pending" in await terminal.output(of_pod.replace("NAME", "web"))
    assert "deployment/shop has no Pods" in await terminal.output(of_workload.replace("NAME", "shop"))
    assert "web" in await terminal.output(of_all)
    assert re.search("default +victim +n1", await terminal.output(preempt))


async def test_the_commands_that_change_a_release(bare_cluster_of, tmp_path):
    """No container runs here, so the command of `kubectl exec` runs in the test, on the release's configuration."""
    terminal = Terminal(bare_cluster_of("1.38", flags=FLAGS), tmp_path)
    (tmp_path / "charts").symlink_to(markdown.ROOT / "charts")
    install, save_ca, print_config = commands_of("extend-kube-scheduler.md")
    for command in (install, save_ca, *commands_of("upgrading.md"), *commands_of("../concepts/preemption.md")):
        await terminal.output(command.removesuffix(" | grep UID"))
    assert "BEGIN CERTIFICATE" in (tmp_path / "berth-ca.crt").read_text()

    await terminal.output(r"kubectl -n berth get configmap berth -o 'jsonpath={.data.berth\.yaml}' > berth.yaml")
    (find_address,) = re.findall(r"^address=.*", (TASKS / "extend-kube-scheduler.md").read_text(), re.MULTILINE)
    in_container = print_config.partition(" -- ")[2].replace("/etc/berth/config/", "")
    extender = yaml.safe_load(await terminal.output(f"{find_address}; {in_container}"))["extenders"][0]
    assert re.fullmatch(r"https://[\d.]+:8888", extender["urlPrefix"])
    assert extender["tlsConfig"]["serverName"] == "berth.berth.svc"


async def test_the_gate_stops_only_an_upgrade_that_gets_stuck(bare_cluster_of, tmp_path):
    cluster = bare_cluster_of("1.38", flags=FLAGS)
    terminal = Terminal(cluster, tmp_path)
    terminal.environment |= {"RELEASE": "web", "CHART": "./chart", "NAMESPACE": "default"}
    grant, gate, read_only_gate = markdown.examples("tasks/forecast", "sh", "bash")
    (role,) = markdown.examples("reference/permissions", "yaml")
    (tmp_path / "role.yaml").write_text(role)
    config = Config(pods=PodsConfig(mode="schedule", scheduler_names=("default-scheduler",)))
    with controlling(cluster, "deployment", "replicaset"):
        async with fake_kubelet(cluster) as kubelet, serving(cluster.kubeconfig(), config=config):
            for name in ("node-1", "node-2"):
                await kubelet.add_node(name, {"cpu": "4"})
            await terminal.output("""
                mkdir -p chart/templates
                echo '{apiVersion: v2, name: web, version: 1.0.0}' > chart/Chart.yaml
                sed s/1.29/1.28/ examples/upgrade/web.yaml > chart/templates/web.yaml
                helm install web chart
                kubectl rollout status deployment/web
                sed 's/: 0}/: {{ .Values.unavailable }} }/' examples/upgrade/web.yaml > chart/templates/web.yaml
                kubectl apply -f role.yaml
                kubectl create serviceaccount ci
            """)
            await terminal.output(grant)
            admin = terminal.environment["KUBECONFIG"]
            await act_as(terminal, "default", "ci")
            for unavailable, want_code in ((0, 3), (1, 0)):
                (tmp_path / "values.yaml").write_text(f"unavailable: {unavailable}")
                done = await terminal.run(read_only_gate)
                assert done.returncode == want_code, done.stdout + done.stderr
            await terminal.output(f"""
                export KUBECONFIG={admin}
                kubectl create role helm --verb get,list,create,update,patch --resource deployments,secrets
                kubectl create rolebinding helm --role helm --serviceaccount default:ci
            """)
            unchecked = await terminal.run(gate)
            assert (unchecked.returncode, "allow this account to create Pods" in unchecked.stderr) == (4, True)
            await terminal.output(f"""
                export KUBECONFIG={admin}
                kubectl create role dry-runs --verb create --resource pods
                kubectl create rolebinding dry-runs --role dry-runs --serviceaccount default:ci
            """)
            assert "The rollout completes" in await terminal.output(gate)
            # A full quota hides the webhooks from a dry run, so the gate lists them with the rights of the role.
            await terminal.output(f"""
                export KUBECONFIG={admin}
                kubectl create quota full --hard pods=2
                kubectl patch quota full --subresource status -p '{json.dumps(FULL_QUOTA)}'
            """)

            async def has_listed_the_rules():
                return "a quota is full; Berth found none" in (await terminal.run(gate)).stderr

            await eventually("the quota to take effect", has_listed_the_rules)


async def test_the_controller_holds_and_binds(bare_cluster_of, tmp_path):
    """No container runs here, so the test starts the Pod's command, with the Pod's files and account."""
    cluster = bare_cluster_of("1.38", flags=FLAGS)
    terminal = Terminal(cluster, tmp_path)
    set_up, session = markdown.examples("tasks/hold-capacity", "sh", "console")
    (apply, want_created), (wait, want_met), (_, want_log) = markdown.transcript(session)
    with process(*await install_berth(terminal, tmp_path)) as server:
        address = server.until_serving()
        async with fake_kubelet(cluster) as kubelet:
            await kubelet.add_node("node-1", {"cpu": "4"})
            await terminal.output(set_up)
            assert await terminal.output(apply) == want_created

            spec = json.loads(await terminal.output("kubectl -n team-a get pod controller -o json"))["spec"]
            await project_volume(terminal, spec, tmp_path / "app")
            admin = terminal.environment["KUBECONFIG"]
            await act_as(terminal, "team-a", spec["serviceAccountName"])
            (container,) = spec["containers"]
            command = [sys.executable, "-u", *container["command"][1:], *container["args"], f"--server={address}"]
            controller = await asyncio.create_subprocess_exec(
                *command, cwd=tmp_path / "app", env=terminal.environment, stdout=asyncio.subprocess.PIPE
            )
            log = ""
            async for line in controller.stdout:
                log += line.decode()
                if log.endswith("bound\n"):
                    controller.kill()
            await controller.wait()
    assert log.endswith(want_log)
    assert await terminal.output(f"{wait} --kubeconfig {admin}") == want_met


async def install_berth(terminal, folder):
    """Create the chart's Secret, and return the flags of a server with the chart's TLS and authorization."""
    authority, pair, config = trustme.CA(), str(folder / "tls.pem"), folder / "berth.yaml"
    authority.cert_pem.write_to_path(folder / "authority.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pair)
    config.write_text("kinds: {pod: {mode: schedule}}")
    await terminal.output("""
        kubectl create namespace berth
        kubectl -n berth create secret generic berth-tls --from-file=ca.crt=authority.pem
    """)
    return (
        *("--kubeconfig", terminal.environment["KUBECONFIG"], "--config", str(config), "--auth", "kubernetes"),
        *("--listen", ANY_PORT, "--metrics-listen", "off", "--tls-cert-file", pair, "--tls-key-file", pair),
    )


async def project_volume(terminal, spec, folder):
    """Write the Pod's ConfigMap and token to a folder, as its kubelet would."""
    first, second = spec["volumes"][0]["projected"]["sources"]
    config_map, token = first["configMap"]["name"], second["serviceAccountToken"]
    files = json.loads(await terminal.output(f"kubectl -n team-a get configmap {config_map} -o json"))["data"]
    request = f"kubectl -n team-a create token {spec['serviceAccountName']} --audience {token['audience']}"
    files[token["path"]] = await terminal.output(request)
    folder.mkdir()
    for name, content in files.items():
        (folder / name).write_text(content)


async def act_as(terminal, namespace, account):
    """Give later commands only the rights of a ServiceAccount."""
    await terminal.output(f"""
        cp "$KUBECONFIG" account.yaml
        token=$(kubectl -n {namespace} create token {account})
        kubectl --kubeconfig account.yaml config set-credentials admin --token "$token"
    """)
    terminal.environment["KUBECONFIG"] = f"{terminal.environment['HOME']}/account.yaml"
