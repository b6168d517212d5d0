"""The set-up for kruntimes with a separate driver, and "Inspect scores with grpcurl" against it, on a real node.

Each step builds on those before it. To run them: `make node SCENARIO=separate_driver`.
"""

import asyncio
import re
import time
from collections import Counter
from itertools import count
from typing import Final

import pytest

from testkit.cluster.kruntimes import beating, run_manifest
from testkit.files import markdown
from testkit.node.commands import PATIENCE, WAIT, eventually, sh, until_prints
from testkit.node.fixtures import node, release
from testkit.node.notes import follow_the_notes, forward_port
from testkit.node.release import Release, heartbeat, runtime_pod

__all__ = ["node", "release"]  # fixtures
pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(3 * PATIENCE)]
NAMESPACE: Final = "kruntimes-system"
RUNS: Final = 200
LONGEST_PAUSE_SECONDS: Final = 15
"""Half of the pause that a single upgrade causes. A handover takes about two seconds."""
PAGE: Final = (markdown.ROOT / "docs/tasks/inspect-scores.md").read_text()
(FORWARD,) = map(str.strip, markdown.blocks(PAGE, "sh"))
_PARTS: Final = markdown.PROMPTED.split("".join(markdown.blocks(PAGE, "console")))
TRANSCRIPT: Final = dict(zip(_PARTS[1::2], _PARTS[2::2], strict=True))
"""The output of each command of the page."""
SAVED: Final = "$(cat berth-token)"
MISTAKES: Final = {
    "plaintext": ("-cacert berth-ca.crt", "-plaintext", "context deadline exceeded"),
    "no CA": ("-cacert berth-ca.crt", "", "certificate signed by unknown authority"),
    "no forwarded port": ("localhost:50051", "localhost:50052", "connection refused"),
    "no token": (f'-H "authorization: Bearer {SAVED}"', "", "Unauthenticated"),
    "no audience": (SAVED, f"$(kubectl -n {NAMESPACE} create token berth-viewer)", "Unauthenticated"),
    "no right": (SAVED, "$(kubectl create token default --audience berth)", "PermissionDenied"),
    "no such Run": ("too-large", "missing", "NotFound"),
}
"""What a newcomer leaves out of the page's call of Explain, what they type in its place, and the error."""


async def test_install() -> None:
    values = "--values examples/helm/kruntimes.yaml --values examples/helm/separate-driver.yaml"
    await sh(f"helm install berth charts/berth -n {NAMESPACE} --create-namespace {values} {WAIT}")


async def test_200_runs_are_placed_through_the_four_calls(release: Release) -> None:
    """The server counts at least one of each call for every Run, and no Plan."""
    runs = [await release.api.create(run_manifest("batch", f"r{number}")) for number in range(RUNS)]
    await release.until_assigned(runs)
    placed = Counter(run["status"]["assignedPod"] for run in await release.items("Run", "batch"))
    assert placed == {f"py-{number}": 50 for number in range(4)}

    async def check() -> None:
        calls = await calls_served(release)
        assert min(calls[method] for method in ("Filter", "Score", "Reserve", "Bind")) >= RUNS, calls
        assert calls["Plan"] == calls["PlanBatch"] == 0

    await eventually(check)


async def calls_served(release: Release) -> Counter[str]:
    """Return the successful calls of each RPC, summed over the replicas."""
    calls = Counter[str]()
    for pod in await release.items("Pod", NAMESPACE, "app.kubernetes.io/name=berth"):
        page = await sh(f"kubectl get --server http://{pod['status']['podIP']}:9464 --raw /metrics")
        for labels, total in re.findall(r'^grpc_server_handled_total\{(.*"OK".*)\} (.+)$', page, re.MULTILINE):
            (method,) = re.findall(r'grpc_method="(\w+)"', labels)
            calls[method] += int(float(total))
    return calls


async def test_the_score_call_of_the_notes_works_as_printed() -> None:
    assert '"python-0: 100"' in await follow_the_notes(NAMESPACE)


async def test_every_line_of_the_page_works_as_printed(release: Release) -> None:
    """Only the UIDs and the driver's random name differ."""
    earlier = [await release.api.create(run_manifest("default", name, runtime="python")) for name in ("a", "b")]
    await release.until_assigned(earlier)
    second = await release.api.create(runtime_pod("default", "python-1", 4))
    async with beating(release.api, [second], heartbeat):
        await until_prints("cd ~; " + next(command for command in TRANSCRIPT if "manifest" in command), "python-1")
        await sh('rm ~/berth-ca.crt ~/berth-token; ln -s "$PWD/examples" ~')
        await forward_port(FORWARD)
        printed = []
        for command in TRANSCRIPT:
            printed.append(await sh(f"cd ~; {command}"))
            if "apply" in command:
                await sh("kubectl wait run/hello --for jsonpath={.status.assignedPod}")
    assert list(map(without_uids, printed)) == list(map(without_uids, TRANSCRIPT.values())), "\n".join(printed)


def without_uids(output: str) -> str:
    return re.sub(r"[0-9a-f-]{36}|(?<=driver-)[0-9a-f]{8}", "UID", output.strip())


@pytest.mark.parametrize(("right", "wrong", "want_error"), MISTAKES.values(), ids=MISTAKES)
async def test_a_mistake_gives_the_error_that_the_page_names(right: str, wrong: str, want_error: str) -> None:
    explain = next(command for command in TRANSCRIPT if "Explain" in command)
    await forward_port(FORWARD)
    assert want_error in await sh(f"cd ~; ! {explain.replace(right, wrong)}")


async def test_each_error_of_the_page_has_a_mistake() -> None:
    named = {row[0] for row in markdown.table(PAGE, "grpcurl prints")}
    assert named == {error for _, _, error in MISTAKES.values()}


async def test_going_back_to_the_built_in_driver_pauses_only_for_the_handovers(release: Release) -> None:
    blocks = markdown.examples("tasks/choose-a-setup", "sh")
    (script,) = (block for block in blocks if "--driver=in-process" in block)
    waits = []

    async def time_runs() -> None:
        for number in count():
            began = time.monotonic()
            await release.until_assigned([await release.api.create(run_manifest("load", f"r{number}"))])
            waits.append(time.monotonic() - began)

    async with asyncio.TaskGroup() as tasks:
        timing = tasks.create_task(time_runs())
        await sh(script.replace("registry.example.com/", ""))
        await until_prints(f"kubectl -n {NAMESPACE} get pods -l app.kubernetes.io/name=berth-driver", "No resources")
        placed_before = len(waits)

        async def has_placed_more() -> None:
            assert len(waits) > placed_before + 1

        await eventually(has_placed_more)
        timing.cancel()
    assert max(waits) < LONGEST_PAUSE_SECONDS, sorted(waits)[-5:]
