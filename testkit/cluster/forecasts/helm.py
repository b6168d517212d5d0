"""Lets the real Helm install and upgrade charts, and runs the manual's gate before each upgrade.

An upgrade is harmless if `helm upgrade --wait` succeeds and all its workloads roll out. It is stuck if Helm still waits
when the cluster has come to rest.
"""

import asyncio
import json
import re
import shlex
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from berth_server.api.ports import NotFoundError
from testkit.cluster.binaries import Binaries
from testkit.cluster.forecasts.charts import Chart, definition_of, guard, template_of
from testkit.cluster.forecasts.judge import Court, court, is_rolled_out
from testkit.cluster.forecasts.worlds import JSON
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.processes import install_crd
from testkit.cluster.realistic.objects import eventually
from testkit.cluster.terminal import Terminal
from testkit.files import markdown
from testkit.neighbours.programs import kueue

HARMLESS, REFUSED, STUCK = "harmless", "refused", "stuck"
_ARGUMENTS: Final = '"$RELEASE" "$CHART" --namespace "$NAMESPACE" --values values.yaml'
_AWAITED: Final = re.compile(
    r'"waiting for resource" .* name=(?P<name>\S+) kind=(?P<kind>\S+) .*Status=(?P<status>\w+)'
)
_SLOW_KINDS: Final = ("Job", "PersistentVolumeClaim", "Deployment", "StatefulSet", "DaemonSet")


@dataclass
class GateCase:
    """A chart, the answer of the gate, and the real outcome."""

    chart: Chart
    exit_code: int
    answer: str
    outcome: str
    helm_said: str
    other_exit_code: int | None = None
    """That of another version of Berth, if one was asked."""


async def judge_gate(
    binaries: Binaries,
    folder: Path,
    charts: Sequence[Chart],
    other_berth: Path | None = None,
    *,
    with_kueue: bool = False,
) -> list[GateCase]:
    """Play the charts side by side on a new API server. `other_berth` is the program of a version to compare with."""
    gate, _ = markdown.blocks((markdown.ROOT / "docs/tasks/forecast.md").read_text(), "bash")
    async with court(binaries, folder) as opened, AsyncExitStack() as stack:
        if with_kueue:
            stack.enter_context(kueue(opened.cluster, with_pods=True))
        install_crd(opened.cluster, definition_of("Widget"))
        await opened.set_up([chart.world for chart in charts])
        await opened.objects.discover("admissionregistration.k8s.io/v1")
        for thing in guard():
            await opened.objects.create(thing)
        releases = [_Release(opened, chart, folder / chart.world.name) for chart in charts]
        await in_parallel((release.install() for release in releases), at_once=3)
        await opened.rest(quiet_rounds=1)
        await in_parallel((release.edit() for release in releases), at_once=3)
        await opened.rest()
        await in_parallel((release.label_namespace() for release in releases), at_once=3)
        await in_parallel((release.add_quota() for release in releases), at_once=3)
        answers = await in_parallel((release.terminal.run(gate) for release in releases), at_once=3)
        if other_berth is not None:
            await in_parallel((release.ask_other(other_berth, gate) for release in releases), at_once=3)
        try:
            await in_parallel((release.start_upgrade() for release in releases), at_once=3)
            await opened.rest()
            # On a busy machine, the cluster can rest while Helm is between two steps.
            while any([await release.is_busy() for release in releases]):
                await opened.rest()
            await opened.rest(quiet_rounds=2)
            return [
                GateCase(
                    release.chart,
                    answer.returncode,
                    answer.stdout + answer.stderr,
                    *await release.outcome(),
                    release.other_exit_code,
                )
                for release, answer in zip(releases, answers, strict=True)
            ]
        finally:
            for release in releases:
                await release.stop()


class _Release:
    def __init__(self, opened: Court, chart: Chart, folder: Path) -> None:
        (folder / "chart/templates").mkdir(parents=True)
        (folder / "chart/Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
        (folder / "values.yaml").write_text("{}")
        self.chart = chart
        self.terminal = Terminal(opened.cluster, folder)
        self.terminal.environment |= {"RELEASE": "shop", "CHART": "./chart", "NAMESPACE": chart.world.name}
        self.other_exit_code: int | None = None
        self._objects = opened.objects
        self._folder = folder
        self._helm: asyncio.subprocess.Process | None = None

    async def install(self) -> None:
        template = self._folder / "chart/templates/all.yaml"
        template.write_text(template_of(self.chart.old))
        await self.terminal.output(f"helm install {_ARGUMENTS} --server-side={not self.chart.is_client_side}")
        template.write_text(template_of(self.chart.new))

    async def edit(self) -> None:
        kind = self.chart.old[0]["kind"]
        for patch in self.chart.edits:
            await self.terminal.output(f"kubectl -n $NAMESPACE patch {kind}/web -p '{json.dumps(patch)}'")

    async def label_namespace(self) -> None:
        namespace = {"kind": "Namespace", "metadata": {"name": self.chart.world.name}}
        await self._objects.patch(namespace, {"metadata": {"labels": self.chart.namespace_labels}})

    async def add_quota(self) -> None:
        """Create a quota on objects that leaves the chart's `room`. The real controller counts what is used."""
        if not self.chart.room:
            return
        quota = {"kind": "ResourceQuota", "metadata": {"name": "objects", "namespace": self.chart.world.name}}
        hard = dict.fromkeys(self.chart.room, "100")

        async def is_in_force() -> bool:
            status = (await self._objects.get(quota))["status"]
            return status.get("hard") == hard and status.get("used", {}).keys() == hard.keys()

        await self._objects.create(quota | {"spec": {"hard": hard}})
        await eventually("the quota's usage", is_in_force)
        used = (await self._objects.get(quota))["status"]["used"]
        hard = {resource: str(int(used[resource]) + room) for resource, room in self.chart.room.items()}
        await self._objects.patch(quota, {"spec": {"hard": hard}})
        await eventually("the quota's limits", is_in_force)

    async def ask_other(self, program: Path, gate: str) -> None:
        """Run the gate with another `berth`."""
        redefinition = f'berth() {{ {shlex.quote(str(program))} "$@"; }}'
        self.other_exit_code = (await self.terminal.run(f"{redefinition}\n{gate}")).returncode

    async def start_upgrade(self) -> None:
        command = f"exec helm upgrade {_ARGUMENTS} --wait --debug --timeout 1h > helm.log 2>&1"
        self._helm = await asyncio.create_subprocess_shell(command, cwd=self._folder, env=self.terminal.environment)

        async def has_got_far() -> bool:
            await asyncio.sleep(0.3)
            return not await self.is_busy()

        await eventually("Helm's writes", has_got_far)

    async def is_busy(self) -> bool:
        """Whether Helm runs, and does not wait for an object that is unready."""
        if self._helm.returncode is not None:
            return False
        last_line = (self._folder / "helm.log").read_text().rstrip().rpartition("\n")[2]
        awaited = _AWAITED.search(last_line)
        if awaited is None or awaited["status"] == "Unknown":
            return True
        thing = {"kind": awaited["kind"], "metadata": {"name": awaited["name"], "namespace": self.chart.world.name}}
        # Helm may not have seen yet that the object is ready.
        try:
            return _is_surely_ready(await self._objects.get(thing)) if awaited["kind"] in _SLOW_KINDS else True
        except NotFoundError:
            return True

    async def outcome(self) -> tuple[str, str]:
        said = (self._folder / "helm.log").read_text()
        if self._helm.returncode != 0:
            return STUCK if self._helm.returncode is None else REFUSED, said
        apps = [thing for thing in self.chart.new if thing["apiVersion"] == "apps/v1"]
        awaited = [app for app in apps if "helm.sh/hook" not in app["metadata"].get("annotations", ())]
        workloads = [await self._objects.get(app) for app in awaited]
        return HARMLESS if all(map(is_rolled_out, workloads)) else STUCK, said

    async def stop(self) -> None:
        if self._helm is not None and self._helm.returncode is None:
            self._helm.kill()
            await self._helm.wait()


def _is_surely_ready(thing: JSON) -> bool:
    status = thing["status"]
    if thing["kind"] in ("Job", "PersistentVolumeClaim"):
        return bool(status.get("succeeded")) or status.get("phase") == "Bound"
    has_old_daemons = status.get("updatedNumberScheduled", 0) < status.get("desiredNumberScheduled", 0)
    return is_rolled_out(thing) and not has_old_daemons and not thing["spec"].get("paused")
