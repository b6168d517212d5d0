"""Decides what `berth why -f` asks about manifests.

There are three cases:

- One Pod, Run or tree of groups is explained in full. If the API server would refuse it, the text is that of a
  simulation instead, because an explanation covers only the scheduler.
- One workload that a single Pod does not represent, such as a Deployment with several replicas, is simulated, because
  its Pods compete with each other. Its first Pod is explained too, but only the JSON shows that.
- Anything larger is only simulated.

This module imports gRPC, so `why` imports it only when it is about to call a server.
"""

from dataclasses import dataclass, replace
from typing import Any

from berth.application import Application
from berth.cli.arguments import inputs
from berth.cli.arguments.manifests import only_item_or_tree, subjects_of
from berth.cli.connection.session import Session
from berth.cli.preempt.previews import copy_previews
from berth.cli.simulate.scenario import TAINT_CAVEAT, Scenario
from berth.cli.simulate.simulation_report import SimulationReport
from berth.cli.why.explanation import explain_subject
from berth.cli.why.explanation_parts import Explanation
from berth.cli.wording.item_text import caveat
from berth.client import Client
from berth.errors import InvalidArgumentError
from berth.v1.group_service_pb2 import PlanGroupRequest
from berth.v1.resources_pb2 import VERDICT_CODE_REFUSED, VERDICT_CODE_UNSCHEDULABLE, Item


def explain_manifests(session: Session, application: Application, profile: str) -> Explanation:
    """Explain whether the manifests of `application` would fit, and what would help."""
    explainer = _ManifestExplainer(session, application, profile, only_item_or_tree(application))
    manifests = [entry.manifest for entry in application.entries]
    return session.with_scope(*subjects_of(*manifests)).call(explainer.explain)


@dataclass(frozen=True, slots=True)
class _ManifestExplainer:
    session: Session
    application: Application
    profile: str
    subject: Item | PlanGroupRequest | None
    """The only item or tree of the manifests, such as the first Pod of a Deployment. None if there are several."""

    async def explain(self, client: Client) -> Explanation:
        if self.subject is None:
            return _explanation_of_report(await self._simulate(client))
        if await Scenario(self.session, self.application).is_needed(client, self.profile):
            report = await self._simulate(client)
            first_pod = await explain_subject(client, self.session, self.subject, self.profile)
            return _explanation_of_report(report, first_pod)
        return await self._explain_in_full(client, self.subject)

    async def _explain_in_full(self, client: Client, subject: Item | PlanGroupRequest) -> Explanation:
        try:
            explanation = await explain_subject(client, self.session, subject, self.profile)
        except InvalidArgumentError as error:
            raise inputs.with_file_and_line(self.application, error) from None

        # An explanation is about the scheduler. A refusal by the API server is shown as a simulation shows it.
        if explanation.verdict.code == VERDICT_CODE_REFUSED:
            return _explanation_of_report(await self._simulate(client), explanation)
        inputs.warn_of_invalid_fields(self.application, [explanation.verdict])
        return await self._with_taint_caveat(client, explanation)

    async def _simulate(self, client: Client) -> SimulationReport:
        """Simulate the manifests. If they do not fit, simulate again to show which evictions would help."""
        report = await Scenario(self.session, self.application, remedies=True).ask(client, self.profile)
        if not report.answer.fits:
            with_preemption = Scenario(self.session, self.application, preempt=True, is_follow_up=True)
            preempting_report = await with_preemption.ask(client, self.profile)
            copy_previews(source=preempting_report, destination=report)
        return report

    async def _with_taint_caveat(self, client: Client, explanation: Explanation) -> Explanation:
        """Many clusters let Pods with GPUs tolerate the taint of GPU Nodes. Say so if that would help."""
        if explanation.verdict.code != VERDICT_CODE_UNSCHEDULABLE:
            return explanation
        would_fit = await Scenario(self.session, self.application).fit_if_tolerating(client, self.profile)
        if not any(would_fit):
            return explanation
        return replace(explanation, lines=[*explanation.lines, caveat(TAINT_CAVEAT)])


def _explanation_of_report(report: SimulationReport, first_pod: Explanation | None = None) -> Explanation:
    """Present a simulation as an explanation. Its JSON also gets the fields that explain the first Pod, if given."""
    data = report.data()
    if first_pod is not None:
        simulation_verdict = data["verdict"]  # the first Pod has a field of that name too, which must not win
        data |= _fields_of_first_pod(first_pod, report)
        data["verdict"] = simulation_verdict
    return Explanation(report.lines(remedies=True), data, report.verdict)


def _fields_of_first_pod(first_pod: Explanation, report: SimulationReport) -> dict[str, Any]:
    """Return the JSON fields of the first Pod, with the advice of the simulation in place of its own remedies."""
    if "cause" not in first_pod.data:  # only an explanation with a cause has the server's remedies
        return first_pod.data
    # The remedies of the first Pod would not help the others.
    fields = {name: value for name, value in first_pod.data.items() if not name.startswith("remedies")}
    results = report.answer.results
    fields["wouldFitIf"] = list(results[0].would_fit_if) if results else []
    return fields
