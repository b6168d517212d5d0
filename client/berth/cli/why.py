"""`berth why`: prints the server's explanation of a pending item or group, or of everything that is pending.

This module decides what is asked. `_Question` handles objects of the cluster, and `_of_files` handles the manifests of
-f. `explanation` makes the calls. An argument is a pair of kind and name, such as `("Pod", "web-1")`, and the kind of a
bare name is ANY_KIND.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import TYPE_CHECKING, Any

import click

from berth.cli import inputs, options, subjects
from berth.cli.failures import CliError, CommandLineError, ServerError
from berth.cli.manifests import needs_simulation, only_item_or_tree, subjects_of
from berth.cli.printing import print_data, print_lines, to_json_dict
from berth.cli.scope import ANY
from berth.cli.session import Session

if TYPE_CHECKING:
    from berth.application import Application
    from berth.cli.explanation_parts import Explanation
    from berth.cli.simulation_report import SimulationReport
    from berth.client import Client

_EXAMPLES = """\b
Examples:
  berth why -A                               all that is Pending or not ready, by cause
  berth why train-7 -n team-a                a Run, Pod, group or workload with this name
  berth why deployment/web                   a workload, and its Pods that are not ready
  berth why pod web-1 web-2                  several Pods, as in kubectl
  berth why pod/web-1 --cluster kubernetes   without a server
  berth why group/training                   a PodGroup or a CompositePodGroup
  berth why -f run.yaml --exit-code          manifests; exit with 3 unless all fit
"""


@click.command(epilog=_EXAMPLES)
@click.argument("item", nargs=-1, callback=subjects.parse, metavar="[[KIND/]NAME... | KIND NAME...]")
@inputs.manifest_options  # -f, --kinds and --strict
@options.namespace_option
@options.all_namespaces
@click.option("-l", "--selector", default="", metavar="SELECTOR", help="Without a name: select by labels.")
@options.profile_option
@options.output("text", "json", "yaml", default="text")
@options.exit_code_option
@options.pass_read_session
def why(
    session: Session,
    item: Sequence[tuple[str, str]],
    files: tuple[str, ...],
    kinds_file: str,
    selector: str,
    profile: str,
    output_format: str,
    *,
    everywhere: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Show why a Run, Pod or group is pending, what would help, and its position in the queue.

    Without a name, group all Pending Pods and Runs of any scheduler by cause. KIND is run, pod, group, or any kind
    that owns Pods, such as deployment, job or rayjob. If evictions would help, the answer names the victims.
    """
    # `item` has a kind and a name for each argument.
    names_only_workloads = all(map(subjects.is_workload, item))
    if (everywhere or selector) and (files or not names_only_workloads):
        raise click.UsageError("-A and -l cannot be used with -f or the name of one Run, Pod or group")
    if files and item:
        raise click.UsageError("name one item, or give its manifest with -f")
    application = inputs.read_manifests(session, files, kinds_file)
    errors: list[CliError] = []
    if files:
        answer = _of_files(session, application, profile)
    else:
        namespace = "" if everywhere else session.settings.namespace
        answer, errors = _Question(session, namespace, selector, profile, needs_verdict=exit_code).answer(item)
    if output_format == "text":
        print_lines(answer.lines)
    else:
        print_data(answer.data, output_format)
    for error in errors:
        session.reworded(error).show()
    if errors:
        raise click.exceptions.Exit(max(error.exit_code for error in errors))
    inputs.exit_if_flags_ask(answer.verdict, answer.data, application, exit_code=exit_code, strict=strict)


@dataclass(frozen=True, slots=True)
class _Question:
    """A question about things that exist. An empty `namespace` means all namespaces."""

    session: Session
    namespace: str
    selector: str
    profile: str
    needs_verdict: bool
    """With --exit-code, a user who may not see the Nodes gets an error, because 0 would say that the Pod fits."""

    def answer(self, named: Sequence[tuple[str, str]]) -> "tuple[Explanation, list[CliError]]":
        """Explain what is named, or else all that is Pending.

        Return the explanation and a list of errors. If there are several names, an unknown name goes to that list, and
        the other names are still explained.
        """
        # The scope tells `--cluster kubernetes` what it must read: for which kinds of question (`asked`), for which
        # objects (`names`, where ANY is a wildcard and an empty list sets no limit), and whether it needs the Nodes.
        asked = dict.fromkeys(chain.from_iterable(map(self._subjects, named)))
        needs_nodes = self.needs_verdict or any(map(options.is_group, named))
        names = [(kind or ANY, name) for kind, name in named] or [(ANY, ANY)]
        if any(kind == "Run" or options.is_group((kind, name)) for kind, name in named):
            names = []  # only for Pods and workloads can a part of the cluster be enough
        session = self.session.with_scope(*asked, names=names, needs_nodes=needs_nodes)
        if len(named) > 1:
            return session.call(lambda client: self._several(client, named))
        return session.call(lambda client: self._one(client, named[0] if named else None)), []

    def _subjects(self, named: tuple[str, str]) -> Sequence[str]:
        """Return the kinds of question in one argument, such as "Pod". A bare name does not show any."""
        kind, _ = named
        if kind == options.ANY_KIND:
            return ()
        if subjects.is_workload(named):
            return ("Pod",)
        return subjects_of(named if options.is_group(named) else self.session.item_ref(*named))

    async def _one(self, client: "Client", named: tuple[str, str] | None) -> "Explanation":
        from berth.cli.explanation import explained, explained_name  # noqa: PLC0415 - imports gRPC

        if named is None or subjects.is_workload(named):
            return await self._pending(client, named)
        kind, name = named
        if kind == options.ANY_KIND:
            return await explained_name(client, self.session, name, self.profile)
        asked = named if options.is_group(named) else self.session.item_ref(*named)
        return await explained(client, self.session, asked, self.profile)

    async def _pending(self, client: "Client", named: tuple[str, str] | None) -> "Explanation":
        """Explain the Pods of a workload by cause, or all Pending items if `named` is None."""
        from berth.cli.explanation import explained_pending  # noqa: PLC0415 - imports gRPC

        workload = "/".join(named or ())
        try:
            return await explained_pending(client, self.session, self.namespace, self.selector, workload, self.profile)
        except ServerError as error:
            # A tentative argument, such as `team/a`, was only assumed to be a custom resource. It was a mistake.
            if isinstance(named, subjects.Tentative) and error.reason == "UNKNOWN_ITEM":
                raise named.usage_error(error.message) from None
            raise

    async def _several(
        self, client: "Client", named: Sequence[tuple[str, str]]
    ) -> "tuple[Explanation, list[CliError]]":
        from berth.cli.explanation_parts import Explanation  # noqa: PLC0415 - imports gRPC
        from berth.cli.verdicts import first_negative  # noqa: PLC0415 - imports gRPC
        from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

        answers: list[Explanation] = []
        errors: list[CliError] = []
        for subject in named:
            try:
                answers.append(await self._one(client, subject))
            except CommandLineError as error:
                errors.append(error)
            except (BerthError, ServerError) as error:
                if error.reason != "UNKNOWN_ITEM":
                    raise
                errors.append(ServerError(error.reason, error.message))
        # An empty line separates the answers.
        lines = [line for answer in answers for line in ("", *answer.lines)][1:]
        verdict = first_negative(answer.verdict for answer in answers)
        data = {"items": [answer.data for answer in answers], "verdict": to_json_dict(verdict)}
        return Explanation(lines, data, verdict), errors


def _of_files(session: Session, application: "Application", profile: str) -> "Explanation":
    """Explain one Pod, Run or tree in full. Simulate anything larger, and keep the JSON fields of its first Pod."""
    from berth.cli.explanation import explained  # noqa: PLC0415 - imports gRPC
    from berth.cli.explanation_parts import Explanation  # noqa: PLC0415 - imports gRPC
    from berth.cli.item_text import caveat  # noqa: PLC0415 - imports protobuf
    from berth.cli.previews import add_previews  # noqa: PLC0415 - imports gRPC
    from berth.cli.scenario import TAINT_CAVEAT, Scenario  # noqa: PLC0415 - imports gRPC
    from berth.errors import InvalidArgumentError  # noqa: PLC0415 - imports gRPC
    from berth.v1.resources_pb2 import VERDICT_CODE_REFUSED, VERDICT_CODE_UNSCHEDULABLE  # noqa: PLC0415 - imports protobuf

    single = only_item_or_tree(application)

    async def ask(client: "Client") -> Explanation:
        first = None  # the explanation of `single`: of its first Pod, if it has replicas
        if single is not None and not needs_simulation(application):
            try:
                first = await explained(client, session, single, profile)
            except InvalidArgumentError as error:
                raise inputs.with_file_and_line(application, error) from None
            # An explanation is about the scheduler. A refusal by the API server is shown as a simulation shows it.
            if first.verdict.code != VERDICT_CODE_REFUSED:
                inputs.warn_of_invalid_fields(application, [first.verdict])
                is_unschedulable = first.verdict.code == VERDICT_CODE_UNSCHEDULABLE
                # Many clusters let Pods with GPUs tolerate the taint of GPU Nodes. Say so if that would help.
                if is_unschedulable and any(await Scenario(session, application).fit_if_tolerating(client, profile)):
                    return replace(first, lines=[*first.lines, caveat(TAINT_CAVEAT)])
                return first
        report = await Scenario(session, application, remedies=True).ask(client, profile)
        if not report.answer.fits:
            # Simulate again with preemption, to show which evictions would help.
            add_previews(report, await Scenario(session, application, preempt=True, warns=False).ask(client, profile))
        if first is None and single is not None:
            first = await explained(client, session, single, profile)
        data = report.data()
        if first is not None:
            data |= _fields_of_first_pod(first, report) | {"verdict": data["verdict"]}
        return Explanation(report.lines(remedies=True), data, report.verdict)

    return session.with_scope(*subjects_of(*(entry.manifest for entry in application.entries))).call(ask)


def _fields_of_first_pod(first: "Explanation", report: "SimulationReport") -> dict[str, Any]:
    """Return the JSON fields of the first Pod, with the advice of the simulation in place of its own remedies."""
    if "cause" not in first.data:
        return first.data
    # The remedies of the first Pod would not help the others.
    fields = {name: value for name, value in first.data.items() if not name.startswith("remedies")}
    fields["wouldFitIf"] = [text for result in report.answer.results[:1] for text in result.would_fit_if]
    return fields
