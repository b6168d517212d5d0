"""Formats a cause and its remedies, for every answer that has them. It must not call a server or print.

A cause says why a Pod waits. A remedy is a change with which the server has found, by simulation, that the Pod would
fit, such as a toleration or another Node.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from berth.cli.lines import Line, indented
from berth.cli.table import abridged_list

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
        pod_count = remedy.items
        pods = subject or {1: "It", 2: "Both Pods"}.get(pod_count, f"All {pod_count} Pods")
        if names_workload and remedy.workload and pod_count > 1:
            kind, _, name = remedy.workload.partition("/")
            pods = f"The {pod_count} Pods of {kind.lower()}/{name}"
        # `nodes` are the Nodes that the remedy changes. The message names those already.
        names_candidate = remedy.candidate and remedy.candidate not in remedy.nodes
        place = f" on {remedy.candidate}" if names_candidate else ""
        lead = f"{pods} would {verb}{place}" if number == 0 else f"Or{place}"
        # `awaited` are Pods that must go first. It is empty if the caller may list none; the message then counts them.
        if remedy.awaited:
            yield Line(f"{lead} once {_awaited(remedy, namespace)} gone.", "remedy")
        elif remedy.snippet:
            yield Line(f"{lead} with {remedy.message}:", "remedy")
            yield from indented([Line(remedy.snippet, "snippet")])
        else:
            yield Line(f"{lead} with {remedy.message}.", "remedy")
        yield from indented(remedy.steps)


def _awaited(remedy: "pb.Remedy", namespace: str) -> str:
    """Name the Pods that must go first, with the verb: `pod/a, pod/b (in shop) are`."""
    names = [
        f"pod/{key.name}" + ("" if key.namespace == namespace else f" (in {key.namespace})") for key in remedy.awaited
    ]
    # `count` includes the Pods of namespaces that the caller may not list.
    hidden = remedy.count - len(names)
    others = f", and {hidden} in other namespaces," if hidden else ""
    return f"{abridged_list(names, _NAMES_WIDTH)}{others} {'is' if remedy.count == 1 else 'are'}"
