"""The churn test with the chart's routing policy, beside a stock kube-scheduler. Its only faults are failovers.

No workload names a scheduler, so kube-scheduler gets every Pod that the policy misses. Exempt Pods have their own
Nodes. Routed Pods preempt the placeholders among them, and most of the tenants' claims have odd bytes.
"""

import asyncio
from collections import Counter
from random import Random
from typing import Final

import yaml

from testkit.chart import binaries as chart_binaries
from testkit.chart.rendering import Chart
from testkit.cluster.api import JSON
from testkit.cluster.binaries import find
from testkit.cluster.gates import workload_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.kubelet import Kubelet
from testkit.cluster.processes import Cluster
from testkit.cluster.realistic.plan import manifest
from testkit.cluster.routing import ALL_PODS, until_new_pods_get
from testkit.soaks.churn import placeholders, site, workloads
from testkit.soaks.churn.checker.checking import ROUTED_MILESTONES
from testkit.soaks.churn.checker.outcomes import BOUND, LOST
from testkit.soaks.churn.checker.state import Change, namespace_of, title
from testkit.soaks.churn.client import Client
from testkit.soaks.churn.replicas import CONFIG
from testkit.soaks.churn.run import LEAST_BOUND, Report, Run

_SYSTEM: Final = "example.com/system"
_EXEMPT_NAMESPACES: Final = ("kube-system", "berth")
_CRITICAL: Final = "system-cluster-critical"
_ROUTED: Final = "routed Pods bound by Berth"
_EXEMPT: Final = "exempt Pods bound by kube-scheduler"


class _UneditedClient(Client):
    """Creates Pods and templates without a schedulerName."""

    async def create(self, raw: JSON) -> None:
        spec = raw.get("spec", {}).get("template", raw).get("spec", {})
        if "nodeName" not in spec:
            spec.pop("schedulerName", None)
        await super().create(raw)


class RoutedRun(Run):
    """Also fails if a Pod goes to the wrong scheduler, or if an equal or lower priority displaces a preemptor."""

    client_class = _UneditedClient
    edits = (workloads.add_odd_bytes,)

    def __init__(self, cluster: Cluster, seed: int, *, has_faults: bool) -> None:
        tools = chart_binaries.find()
        assert tools, chart_binaries.MISSING
        self._rendered = Chart(tools.helm).render(ALL_PODS, "berth")
        of_chart = yaml.safe_load(self._rendered.config)
        config = CONFIG | {"kinds": of_chart["kinds"], "preemption": of_chart["preemption"]}
        super().__init__(cluster, seed, has_faults=has_faults, config=config)
        self.faults.keep_only_failovers()
        self.checker.counts.update(dict.fromkeys(ROUTED_MILESTONES, 0))
        self._binds = Counter({_ROUTED: 0, _EXEMPT: 0})

    async def build(self, client: Client, kubelet: Kubelet) -> None:
        await super().build(client, kubelet)
        await site.add_dedicated_node(client, kubelet, "system", _SYSTEM)
        await client.create(manifest("Namespace", "berth"))
        await client.create(self._rendered["MutatingAdmissionPolicy"])
        await client.create(self._rendered["MutatingAdmissionPolicyBinding"])
        await asyncio.to_thread(until_new_pods_get, self._cluster, "berth")
        for namespace, priority in (("kube-system", "low"), ("berth", "low"), ("red", _CRITICAL)):
            spec = {"nodeSelector": {_SYSTEM: ""}, "tolerations": [{"key": _SYSTEM}], "priorityClassName": priority}
            await client.create(workloads.endless_job("system", namespace, spec))
        await placeholders.build(client, kubelet)

    async def keep_busy(self, client: Client, tenants: workloads.Tenants) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(tenants.churn())
            tasks.create_task(placeholders.displace(client, self.checker.state, Random(f"displacers {self._seed}")))

    async def play(self, seconds: float) -> None:
        cluster = self._cluster
        with scheduling(find().scheduler, cluster, cluster.folder, flags=workload_flags()[1:], profiles=[]):
            await super().play(seconds)

    def follow(self, revision: int, change: Change) -> None:
        self.outcomes.follow(revision, self.checker.state, change)
        if change.is_bind:
            spec = change.after["spec"]
            is_exempt = namespace_of(change.after) in _EXEMPT_NAMESPACES or spec["priorityClassName"] == _CRITICAL
            want = "default-scheduler" if is_exempt else "berth"
            assert spec["schedulerName"] == want, f"{title(change.after)} did not go to {want}"
            self._binds[_EXEMPT if is_exempt else _ROUTED] += 1

    def evaluate(self, report: Report) -> None:
        """A Node over capacity, or a reservation that ends as Taken, has ended the run already."""
        preemptions, _ = self.outcomes.results()
        displaced = self.outcomes.displaced()
        report.counts |= {**self.faults.counts, **self._binds}
        report.counts |= {f"preemptors {result}": number for result, number in sorted(preemptions.items())}
        report.counts["preemptors displaced by an equal or lower priority"] = len(displaced)
        report.problems += displaced
        report.problems += [f"there are no {what}" for what, number in self._binds.items() if not number]
        if preemptions[BOUND] < max(1, LEAST_BOUND * (preemptions[BOUND] + preemptions[LOST])):
            report.problems.append(f"fewer than {LEAST_BOUND:.0%} of the preemptors were bound")
