"""Formats a cause and its remedies, for every answer that has them. It must not call a server or print.

A cause says why a Pod waits. A remedy is a change with which the server has found, by simulation, that the Pod would
fit, such as a toleration or another Node.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from berth.cli.output.lines import Line, indented
from berth.cli.output.table import abridged_list

if TYPE_CHECKING:
    from berth.v1 import resources_pb2 as pb

_NAMES_WIDTH: Final = 72


def cause(lead: str, why: "pb.Cause") -> Iterator[str]:
    """Yield the cause after `lead`, such as `pod/web is Pending`, and its facts below it."""
    yield Line(f"{lead}: {why.message.removesuffix('.')}.")
    yield from indented(why.facts)


def remedies(
    proven: Sequence["pb.Remedy"],
    namespace: str = "",
    subject: str = "",
    *,
    names_workload: bool = False,
    verb: str = "fit",
) -> Iterator[str]:
    """Yield a sentence for each remedy: "It would fit with ..." for the first, and "Or with ..." for the others.

    Args:
        proven: The server's remedies.
        namespace: Pods of this namespace are named without the namespace.
        subject: The subject of the first sentence, such as "The group". By default it counts the Pods: "Both Pods".
        names_workload: Say whose Pods are counted, as in "The 3 Pods of deployment/web".
        verb: What the Pods would do: "fit" or "start".
    """
    for number, remedy in enumerate(proven):
        if number == 0:
            pods = _name_helped_pods(remedy, subject, names_workload=names_workload)
            lead = f"{pods} would {verb}{_on_candidate(remedy)}"
        else:
            lead = f"Or{_on_candidate(remedy)}"
        yield from _sentence_of_remedy(lead, remedy, namespace)
        yield from indented(remedy.steps)


def _name_helped_pods(remedy: "pb.Remedy", subject: str, *, names_workload: bool) -> str:
    """Return the subject of the first sentence, such as "Both Pods"."""
    pod_count = remedy.items
    if names_workload and remedy.workload and pod_count > 1:
        kind, _, name = remedy.workload.partition("/")
        return f"The {pod_count} Pods of {kind.lower()}/{name}"
    if subject:
        return subject
    if pod_count == 1:
        return "It"
    if pod_count == 2:
        return "Both Pods"
    return f"All {pod_count} Pods"


def _on_candidate(remedy: "pb.Remedy") -> str:
    """Return " on worker-1", or "" if the remedy changes that Node, because its message then names the Node already."""
    if not remedy.candidate or remedy.candidate in remedy.nodes:
        return ""
    return f" on {remedy.candidate}"


def _sentence_of_remedy(lead: str, remedy: "pb.Remedy", namespace: str) -> Iterator[str]:
    # `awaited` are Pods that must go first. It is empty if the caller may list none; the message then counts them.
    if remedy.awaited:
        is_or_are = "is" if remedy.count == 1 else "are"
        yield Line(f"{lead} once {_name_awaited_pods(remedy, namespace)} {is_or_are} gone.", "remedy")
    elif remedy.snippet:
        yield Line(f"{lead} with {remedy.message}:", "remedy")
        yield from indented([Line(remedy.snippet, "snippet")])
    else:
        yield Line(f"{lead} with {remedy.message}.", "remedy")


def _name_awaited_pods(remedy: "pb.Remedy", namespace: str) -> str:
    """Name the Pods that must go first, as in `pod/a, pod/b (in shop)`."""
    names = []
    for key in remedy.awaited:
        where = "" if key.namespace == namespace else f" (in {key.namespace})"
        names.append(f"pod/{key.name}{where}")
    listed_names = abridged_list(names, _NAMES_WIDTH)

    # `count` includes the Pods of namespaces that the caller may not list.
    hidden_count = remedy.count - len(names)
    if hidden_count:
        return f"{listed_names}, and {hidden_count} in other namespaces,"
    return listed_names
