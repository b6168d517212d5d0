"""`berth why`: turns the command line into a question, and prints the server's explanation.

`ObjectExplainer` decides what to ask about the objects of the cluster, and `explanation` makes the calls.
`why_manifests` explains the manifests of -f.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import click

from berth.cli.arguments import inputs, options
from berth.cli.arguments.manifests import subjects_of as topics_needed_for
from berth.cli.connection.scope import ANY as WILDCARD
from berth.cli.connection.scope import WHOLE_CLUSTER
from berth.cli.connection.session import Session
from berth.cli.failures import CliError, CommandLineError, ServerError
from berth.cli.output.lines import join_paragraphs
from berth.cli.output.printing import print_data, print_lines, to_json_dict
from berth.cli.why import subjects

if TYPE_CHECKING:
    from berth.cli.why.explanation_parts import Explanation
    from berth.client import Client


_EXAMPLES = """\b
Examples:
  berth why -A                               all that is Pending or not ready, by cause
  berth why train-7 -n team-a                a Run, Pod, group or workload with this name
  berth why deployment/web                   a workload, and its Pods that are not ready
  berth why workflowrun/release              the jobs of a Workflow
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
        from berth.cli.why.why_manifests import explain_manifests  # noqa: PLC0415 - imports gRPC

        explanation = explain_manifests(session, application, profile)
    else:
        namespace = "" if everywhere else session.settings.namespace
        explainer = ObjectExplainer(session, namespace, selector, profile, needs_verdict=exit_code)
        explanation, errors = explainer.explain(item)

    if output_format == "text":
        print_lines(explanation.lines)
    else:
        print_data(explanation.data, output_format)
    for error in errors:
        session.reworded(error).show()

    if errors:
        raise click.exceptions.Exit(max(error.exit_code for error in errors))
    inputs.exit_if_flags_ask(explanation.verdict, explanation.data, application, exit_code=exit_code, strict=strict)


Argument = tuple[str, str]


@dataclass(frozen=True, slots=True)
class ObjectExplainer:
    """Explains objects that exist. An empty `namespace` means all namespaces.

    An *argument* is a pair of kind and name from the command line, such as `("Pod", "web-1")`. The kind of a bare name
    is ANY_KIND. Without arguments, the question is about all that is Pending.

    With `--cluster kubernetes` there is no server, and the command lists the cluster itself. So before the first call,
    the session gets a `Scope` that keeps those lists short. It has *topics*, such as "Pod" for all that is needed to
    place a Pod, and the names of the objects in question. For example, `berth why deployment/web` has the topic "Pod"
    and the name `("Deployment", "web")`.
    """

    session: Session
    namespace: str
    selector: str
    profile: str
    needs_verdict: bool
    """True for --exit-code, whose code 0 says that the Pod fits.

    A user who may not see the Nodes then gets an error instead of a partial answer.
    """

    def explain(self, arguments: Sequence[Argument]) -> "tuple[Explanation, list[CliError]]":
        """Explain what is named, or else all that is Pending.

        Return the explanation and a list of errors. If there are several names, an unknown name goes to that list, and
        the other names are still explained.
        """
        session = self._scoped_session(arguments)
        if len(arguments) > 1:
            return session.call(lambda client: self._explain_several(client, arguments))
        if arguments:
            return session.call(lambda client: self._explain_one(client, arguments[0])), []
        return session.call(self._explain_pending), []

    def _scoped_session(self, arguments: Sequence[Argument]) -> Session:
        """Tell the session what is asked, so that `--cluster kubernetes` reads only what the answer needs."""
        topics: list[str] = []
        for argument in arguments:
            topics += self._topics_of(argument)
        distinct_topics = dict.fromkeys(topics)
        needs_nodes = self.needs_verdict or any(options.is_group(argument) for argument in arguments)
        return self.session.with_scope(*distinct_topics, names=_names_to_read(arguments), needs_nodes=needs_nodes)

    def _topics_of(self, argument: Argument) -> Sequence[str]:
        """Return what an argument asks about, such as "Pod" for a Deployment. A bare name does not show that."""
        kind, _name = argument
        if kind == options.ANY_KIND:
            return ()
        if subjects.is_workload(argument) and kind != "Workload":  # only the groups show what belongs to a Workload
            return ("Run",) if kind == "WorkflowRun" else ("Pod",)
        return topics_needed_for(argument)  # "Pod", "Run", or the list of groups and what places their members

    async def _explain_several(
        self, client: "Client", arguments: Sequence[Argument]
    ) -> "tuple[Explanation, list[CliError]]":
        from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

        explanations: list[Explanation] = []
        errors: list[CliError] = []
        for argument in arguments:
            try:
                explanations.append(await self._explain_one(client, argument))
            except CommandLineError as error:
                errors.append(error)
            except (BerthError, ServerError) as error:
                if error.reason != "UNKNOWN_ITEM":
                    raise
                errors.append(ServerError(error.reason, error.message))
        return _join_explanations(explanations), errors

    async def _explain_one(self, client: "Client", argument: Argument) -> "Explanation":
        from berth.cli.why.explanation import explain_bare_name, explain_subject  # noqa: PLC0415 - imports gRPC

        kind, name = argument
        if subjects.is_workload(argument):
            return await self._explain_workload(client, argument)
        if kind == options.ANY_KIND:
            return await explain_bare_name(client, self.session, name, self.profile)
        group_or_item = argument if options.is_group(argument) else self.session.item_ref(kind, name)
        return await explain_subject(client, self.session, group_or_item, self.profile)

    async def _explain_workload(self, client: "Client", argument: Argument) -> "Explanation":
        kind, name = argument
        try:
            return await self._explain_pending(client, workload=f"{kind}/{name}")
        except ServerError as error:
            # `team/a` may be a custom resource, or a namespace and a name by mistake. If there is no such resource,
            # the command line was wrong.
            if isinstance(argument, subjects.Tentative) and error.reason == "UNKNOWN_ITEM":
                raise argument.usage_error(error.message) from None
            raise

    async def _explain_pending(self, client: "Client", workload: str = "") -> "Explanation":
        """Group all Pending items by cause, or only the Pods of a `workload`, such as "Deployment/web"."""
        from berth.cli.why.explanation import explain_pending_items  # noqa: PLC0415 - imports gRPC

        return await explain_pending_items(client, self.session, self.namespace, self.selector, workload, self.profile)


def _names_to_read(arguments: Sequence[Argument]) -> Sequence[Argument]:
    """Return the objects in question, so that `--cluster kubernetes` can skip what they do not need.

    For example, if all of them are bound Pods, their namespace is enough.
    """
    if not arguments:
        return [(WILDCARD, WILDCARD)]  # every object of the namespace is in question
    if any(_needs_whole_cluster(argument) for argument in arguments):
        return WHOLE_CLUSTER.names
    return [(WILDCARD if kind == options.ANY_KIND else kind, name) for kind, name in arguments]


def _needs_whole_cluster(argument: Argument) -> bool:
    """Whether the argument is about Runs or groups. Only for Pods can a part of the cluster be enough."""
    kind, _name = argument
    return kind in ("Run", "WorkflowRun", "Workload") or options.is_group(argument)


def _join_explanations(explanations: "Sequence[Explanation]") -> "Explanation":
    from berth.cli.why.explanation_parts import Explanation  # noqa: PLC0415 - imports gRPC
    from berth.cli.wording.verdicts import first_negative  # noqa: PLC0415 - imports gRPC

    lines = join_paragraphs(explanation.lines for explanation in explanations)
    verdict = first_negative(explanation.verdict for explanation in explanations)
    data = {"items": [explanation.data for explanation in explanations], "verdict": to_json_dict(verdict)}
    return Explanation(lines, data, verdict)
