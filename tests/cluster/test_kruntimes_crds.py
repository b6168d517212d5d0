"""The CRDs of the test kit give the verdicts of kruntimes' own, and both accept everything that Berth shows its users.

KRUNTIMES_CRDS names a folder with the real CRDs. Without them, only those of the test kit are asked.
"""

import ast
import os
import re
from contextlib import nullcontext
from pathlib import Path

import pytest
import yaml

from berth.ui.pages.what_if import _EXAMPLE_RUN
from berth_server.api.ports import RefusedError
from testkit.builders import joins, term
from testkit.cluster.api import admin
from testkit.cluster.berth import until
from testkit.cluster.kruntimes import add_pod, now, run_manifest
from testkit.cluster.processes import CRDS, running
from testkit.cluster.terminal import Terminal
from testkit.files import markdown
from testkit.kruntimes import manifests
from testkit.kruntimes.controller import GROUP_VERSION
from testkit.kruntimes.real_api import install_controller_crds, playing
from testkit.kruntimes.runtimed import as_go_writes
from testkit.kruntimes.workflows import called_name, run_name
from testkit.paths import ROOT

REAL = Path(os.environ.get("KRUNTIMES_CRDS") or ROOT.parent / "shared" / "kruntimes" / "crds")
CONDITION = {"type": "Scheduled", "status": "True", "reason": "Assigned", "message": "", "lastTransitionTime": now()}
IMMEDIATE = {"termination": {"mode": "Immediate"}}
DRAIN = {"termination": {"mode": "Drain"}}
SESSION = {"mode": {"session": {}}}
FUNCTION = {"mode": {"function": {}}}
VALID = {
    "Run": manifests.task("a", "true"),
    "Runtime": manifests.runtime("a", "image:1", replicas=3),
    "PersistentWorkspace": manifests.workspace("a"),
    "WorkflowRun": manifests.workflow_run("a", build=manifests.job(1)),
}
KINDS = "|".join(VALID)


@pytest.fixture(scope="module", params=[CRDS, REAL], ids=["test kit", "kruntimes"])
def cluster(request, binaries, tmp_path_factory):
    if not request.param.is_dir():
        pytest.skip("set KRUNTIMES_CRDS to a folder with the CRDs of kruntimes")
    with running(binaries, tmp_path_factory.mktemp("crds"), request.param) as started:
        if request.param == CRDS:
            install_controller_crds(started)
        yield started


async def create(api, namespace, manifest, name="a"):
    """Create an object with strict validation, and return its path."""
    path = f"/apis/{GROUP_VERSION}/namespaces/{namespace}/{manifest['kind'].lower()}s"
    metadata = manifest.get("metadata", {}) | {"namespace": namespace, "name": name}
    await api.send(
        "POST", f"{path}?fieldValidation=Strict", manifest | {"apiVersion": GROUP_VERSION, "metadata": metadata}
    )
    return f"{path}/{name}"


async def patch(api, path, change):
    path += "/status" if "status" in change else ""
    await api.send("PATCH", f"{path}?fieldValidation=Strict", change, content_type="application/merge-patch+json")


async def write_back_as_runtimed(api, path):
    """Runtimed does this before it claims a function or a session, which never starts if the write is refused."""
    run = await api.send("GET", path)
    await api.send("PUT", path, run | {"spec": as_go_writes(run["spec"])})


# --- what Berth shows ----------------------------------------------------------------------------------------------


def manifests_in(path):
    """Return kruntimes' objects in a file's YAML, and those that are written on one line of Python or of a shell."""
    text = path.read_text()
    sources = markdown.blocks(text, "yaml") if path.suffix == ".md" else [text]
    sources = [source for source in sources if re.search(f"^kind: ({KINDS})$", source, re.MULTILINE)]
    documents = [each for source in sources for each in yaml.safe_load_all(source)]
    documents += map(ast.literal_eval, re.findall(rf'\{{.*"kind": "(?:{KINDS})".*\}}', text))
    documents += map(yaml.safe_load, re.findall(r"'(\{apiVersion: kruntimes.io/.*\})'", text))
    return [each for each in documents if each and each.get("kind") in VALID]


def shown_manifests():
    paths = *ROOT.glob("examples/**/*.yaml"), *markdown.documents(), ROOT / "charts/berth/templates/tests/smoke.yaml"
    for path in paths:
        yield from manifests_in(path)
    yield run_of_the_gateway()
    yield yaml.safe_load(_EXAMPLE_RUN.format(namespace="data", runtime="python"))


def run_of_the_gateway():
    """Call only the function that builds it, because importing the example connects to a cluster."""
    statements = ast.parse((ROOT / "examples/gateway.py").read_text()).body
    (new_run,) = (each for each in statements if getattr(each, "name", "") == "new_run")
    names = {"Any": object, "PLACED_BY": "berth.dev/placed-by", "PROGRAM": "pass"}
    exec(ast.unparse(new_run), names)  # noqa: S102 - our own example
    return names["new_run"](["word"])


async def test_every_manifest_of_the_examples_and_the_manual_is_accepted(cluster):
    """The demo is a copy of examples/quickstart.yaml."""
    shown = list(shown_manifests())
    assert len(shown) > 90
    assert {"Run", "Runtime", "PersistentWorkspace"} <= {each["kind"] for each in shown}
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        for number, manifest in enumerate(shown):
            path = await create(api, namespace, manifest, f"example-{number}")
            await patch(api, path, {"status": manifest.get("status", {})})
            if manifest["kind"] == "Run" and "task" not in manifest["spec"]["mode"]:
                await write_back_as_runtimed(api, path)


async def test_every_retry_policy_of_the_manual_lets_a_function_start(cluster):
    text = "".join(path.read_text() for path in markdown.documents())
    policies = [yaml.safe_load(each) for each in re.findall(r"`(retryPolicy: \{.*?\})`", text)]
    assert policies
    async with admin(cluster) as api:
        for policy in policies:
            path = await create(api, await api.new_namespace(), manifests.function("a", **policy))
            await write_back_as_runtimed(api, path)


def shown_changes():
    """Yield each kubectl command that changes an object of kruntimes, with the kind and the name of that object."""
    kinds = {kind.lower(): kind for kind in VALID}
    for path in markdown.documents():
        for block in markdown.blocks(path.read_text(), "sh", "console"):
            script = block.replace("\\\n", " ")
            patches = re.finditer(rf"kubectl .*\bpatch ({KINDS})s?[ /](\S+) .*", script, re.IGNORECASE)
            applies = re.finditer(rf"(?s)kubectl [^\n]*<<END\n.*?kind: ({KINDS})\n.*?name: ([\w-]+).*?\nEND", script)
            for command in (*patches, *applies):
                yield command[0], kinds[command[1].lower()], command[2]


async def test_every_change_that_the_manual_makes_with_kubectl_has_an_effect(cluster, tmp_path):
    """Kubectl only warns of a field that the CRD lacks, and the API server then drops that field."""
    changes = list(shown_changes())
    assert len(changes) >= 3
    terminal = Terminal(cluster, tmp_path)
    async with admin(cluster) as api:
        for command, kind, name in changes:
            namespace = await api.new_namespace()
            path = await create(api, namespace, VALID[kind], name)
            before = await api.send("GET", path)
            strict = re.sub(r"kubectl( -n \S+)?", f"kubectl --warnings-as-errors -n {namespace}", command)
            await terminal.output(strict)
            assert await api.send("GET", path) != before, command


# --- what the played kruntimes writes ------------------------------------------------------------------------------


async def test_the_played_kruntimes_writes_only_what_the_crds_accept(cluster):
    """A write that is refused is repeated for ever, so its object would not reach these phases."""
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        pod = await add_pod(api, namespace, "p", {"runs": 2})
        assignment = {"phase": "Scheduled", "assignedPod": "p", "assignedPodUID": pod["metadata"]["uid"]}

        async def run_until(name, phase):
            await until(lambda: name in kruntimes.phases(), f"{name} exists")
            if kruntimes.phases()[name] == "Pending":
                await api.patch("Run", namespace, name, {"status": assignment})
            await until(lambda: kruntimes.phases()[name] == phase, f"{name} is {phase}")

        async with playing(api, namespace) as kruntimes:
            await kruntimes.create(manifests.runtime("go", "image:1"))
            await until(lambda: kruntimes.cache.all("Deployment"), "the Runtime has a Deployment")

            jobs = {
                "good": manifests.job(0, 0),
                "bad": {"runs-on": "py", "steps": [{"name": "s0", "run": "exit 1"}]},
                "never": manifests.job(0, needs=["bad"]),
                "tools": {"runs-on": "py", "steps": [{"name": "setup", "uses": "tools"}]},
                "calling": manifests.call("shard"),
            }
            await kruntimes.create(manifests.action("tools", 0))
            await kruntimes.create(manifests.workflow("shard", unit=manifests.job(0)))
            await kruntimes.create(manifests.workflow_run("ci", **jobs))
            await run_until(run_name("ci", "good", "s0"), "Succeeded")
            await run_until(run_name("ci", "good", "s1"), "Succeeded")
            await run_until(run_name("ci", "bad", "s0"), "Failed")
            await run_until(run_name("ci", "tools", "setup", "a0"), "Succeeded")
            await run_until(run_name(called_name("ci", "calling"), "unit", "s0"), "Succeeded")
            await until(lambda: kruntimes.phases("WorkflowRun")["ci"] == "Failed", "the Workflow has ended")

            await kruntimes.create(manifests.session("session"))
            await run_until("session", "Ready")
            await kruntimes.terminate("session", "Drain")
            await run_until("session", "Succeeded")

            await kruntimes.create(manifests.function("function", retryPolicy={"maxAttempts": 2, "backoff": "1s"}))
            await run_until("function", "Ready")
            await api.send("DELETE", f"/api/v1/namespaces/{namespace}/pods/p")
            await until(lambda: set(kruntimes.phases("PersistentWorkspace").values()) == {"Lost"}, "all are lost")
            await api.patch("Run", namespace, "function", {"status": {"message": "the reaper looks at each change"}})
            await until(lambda: kruntimes.phases()["function"] == "Pending", "the function is sent back")


# --- the verdicts --------------------------------------------------------------------------------------------------


async def is_accepted(cluster, manifest, change):
    async with admin(cluster) as api:
        try:
            await patch(api, await create(api, await api.new_namespace(), manifest), change)
        except RefusedError:
            return False
    return True


@pytest.mark.parametrize(
    ("spec", "change", "want_accepted"),
    [
        pytest.param({"mode": None}, {}, False, id="no mode"),
        pytest.param({"mode": {}}, {}, False, id="an empty mode"),
        pytest.param({"mode": {"task": {}, "function": {}}}, {}, False, id="both modes"),
        pytest.param({"runtime": "a/b"}, {}, False, id="a runtime that is no label"),
        pytest.param({"resources": {"requests": {"gpu": "many"}}}, {}, False, id="no quantity"),
        pytest.param({"resources": {"requests": {"gpu": "-1.5"}}}, {}, True, id="a negative fraction"),
        pytest.param({"workspace": {"name": ""}}, {}, False, id="a workspace without a name"),
        pytest.param({"workspace": {"name": "w", "kind": "Other"}}, {}, False, id="another kind of workspace"),
        pytest.param({"affinity": joins(term())}, {}, False, id="an empty selector"),
        pytest.param({"affinity": joins(term(a="b") | {"topologyKey": "zone"})}, {}, False, id="another topology"),
        pytest.param({"affinity": joins(term(a="b/c"))}, {}, True, id="an invalid selector"),
        pytest.param({}, {"spec": {"runtime": "go"}}, False, id="a new runtime"),
        pytest.param({}, {"spec": {"resources": {"requests": {"gpu": 1}}}}, False, id="new requests"),
        pytest.param({}, {"spec": {"affinity": joins(term(a="b"))}}, False, id="a new affinity"),
        pytest.param({"env": [{"name": "A"}]}, {"spec": {"env": None}}, False, id="no more env"),
        pytest.param({}, {"spec": {"ttlSecondsAfterFinished": 5}}, True, id="a new TTL"),
        pytest.param({}, {"spec": {"cancelRequested": True}}, False, id="cancelled as in 0.0.3"),
        pytest.param({}, {"spec": IMMEDIATE}, True, id="terminated"),
        pytest.param(IMMEDIATE, {"spec": {"termination": None}}, False, id="resumed"),
        pytest.param(DRAIN, {}, False, id="a draining task"),
        pytest.param(SESSION | DRAIN, {"spec": IMMEDIATE}, True, id="a draining session is terminated"),
        pytest.param(SESSION | IMMEDIATE, {"spec": DRAIN}, False, id="a terminated session drains"),
        pytest.param(SESSION | {"workspace": {"name": "w"}}, {}, False, id="a session with a workspace"),
        pytest.param({"mode": {"sesion": {}}}, {}, False, id="a misspelled mode"),  # codespell:ignore
        pytest.param({"mode": {"session": {"idleTimeoutSeconds": 5}}}, {}, False, id="a session of 0.0.5"),
        pytest.param(FUNCTION | {"source": {"inline": "x"}}, {}, False, id="a function without inlinePath"),
        pytest.param(FUNCTION | {"source": {"inline": "x", "inlinePath": "a.py"}}, {}, True, id="an inline function"),
        pytest.param({"source": {"inline": "x", "inlinePath": "a.py"}}, {}, False, id="a task with inlinePath"),
        pytest.param({}, {"status": {"mode": "session"}}, True, id="a mode in the status"),
        pytest.param({}, {"status": {"message": "only"}}, True, id="no phase"),
        pytest.param({}, {"status": {"phase": ""}}, False, id="an empty phase"),
        pytest.param({}, {"status": {"conditions": [CONDITION]}}, True, id="a condition"),
        pytest.param({}, {"status": {"conditions": [CONDITION | {"reason": ""}]}}, False, id="no reason"),
        pytest.param({}, {"status": {"conditions": [CONDITION | {"message": None}]}}, False, id="no message"),
    ],
)
async def test_a_verdict_on_a_run(cluster, spec, change, want_accepted):
    assert await is_accepted(cluster, run_manifest("", "a", **spec), change) == want_accepted


@pytest.mark.parametrize(
    ("kind", "change", "want_accepted"),
    [
        pytest.param("Runtime", {"replicas": 2}, True, id="fewer replicas"),
        pytest.param("Runtime", {"replicas": 0}, False, id="no replica"),
        pytest.param("Runtime", {"image": "image:2"}, False, id="an image outside the template"),
        pytest.param("Runtime", {"template": None}, False, id="no template"),
        pytest.param("Runtime", {"template": {"spec": {"containers": []}}}, False, id="no container"),
        pytest.param(
            "Runtime", {"template": {"spec": {"containers": [{"name": "a", "image": "a"}]}}}, False, id="no runtime"
        ),
        pytest.param("PersistentWorkspace", {"ttlSecondsAfterUnused": 60}, True, id="a TTL"),
        pytest.param("PersistentWorkspace", {"cleanupPolicy": "Retain"}, True, id="retained"),
        pytest.param("PersistentWorkspace", {"runtime": None}, False, id="of no runtime"),
        pytest.param("WorkflowRun", {}, True, id="a Workflow"),
        pytest.param("WorkflowRun", {"jobs": {"test": manifests.job(1)}}, False, id="a new job"),
    ],
)
async def test_a_verdict_on_another_kind(cluster, kind, change, want_accepted):
    assert await is_accepted(cluster, VALID[kind], {"spec": change}) == want_accepted


@pytest.mark.parametrize(
    ("spec", "want_accepted"),
    [
        pytest.param({"timeout": "5m"}, False, id="5m"),
        pytest.param({"timeout": "5m0s"}, True, id="5m0s"),
        pytest.param({"retryPolicy": {"maxAttempts": 3}}, False, id="no backoff"),
        pytest.param({"retryPolicy": {"maxAttempts": 3, "backoff": "1s"}}, True, id="a backoff"),
        pytest.param({"env": []}, False, id="an empty list"),
        pytest.param({"mode": {"session": {"operationTimeout": "1m"}}}, False, id="1m for an operation"),
    ],
)
async def test_a_verdict_on_the_write_before_a_claim(cluster, spec, want_accepted):
    async with admin(cluster) as api:
        path = await create(api, await api.new_namespace(), run_manifest("", "a", **SESSION | spec))
        with nullcontext() if want_accepted else pytest.raises(RefusedError, match="immutable"):
            await write_back_as_runtimed(api, path)
