"""Puts into words the cause for which a Pod fits on no Node.

`obstacles` has ruled out the Nodes reason by reason. The reason that rules out the last Nodes is the cause, and one of
those Nodes serves as an example. The functions here get that Node as `row`. A cause has these texts, in which "it" is
the Pod:

- the message: "it needs 3 cpu, more than is free on any of the 2 Nodes with GPUs";
- the summary, which has no amounts: "insufficient cpu";
- the facts, mostly about the example: "gpu-1 comes nearest, with 2 cpu free.";
- a sentence for each earlier reason: "97 other Nodes have no GPUs."
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from berth_server.framework.contracts import Nearest
from berth_server.kinds.pod.advice.example_facts import facts_of_cause
from berth_server.kinds.pod.advice.rejection_details import describe_fault, miss_of_node
from berth_server.kinds.pod.advice.rejections import NodeRejections
from berth_server.kinds.pod.advice.wording import CONTROL_PLANE, INSUFFICIENT, RuledOut, template_values, templates_for
from berth_server.kinds.pod.model.requests import PODS
from berth_server.objects.advice import Cause
from berth_server.objects.plural import counted

_SPREAD_REASONS: Final = ("MissingTopologyLabel", "TopologySpread")


class _Headline(NamedTuple):
    message: str
    summary: str


def build_cause(rejections: NodeRejections, last: RuledOut, row: int, earlier: Sequence[RuledOut]) -> Cause:
    """Return the cause for the reason that rules out the `last` Nodes. `row` is one of them.

    `earlier` has the Nodes that other reasons ruled out before.
    """
    reason = last.reason
    nodes = _describe_remaining_nodes(last.nodes, earlier)
    miss = miss_of_node(rejections, row, reason)

    plugin = _custom_plugin_with_reason(rejections, reason)
    if plugin:
        node_name = rejections.view.columns.names[row]
        headline = _headline_of_custom_plugin(plugin, reason, nodes, node_name, miss)
    else:
        headline = _headline_from_templates(rejections, last, row, nodes)

    return Cause(
        reason,
        headline.message,
        facts=list(facts_of_cause(rejections, last, row)),
        others=[_describe_earlier_nodes(rejections, ruled) for ruled in earlier],
        summary=headline.summary,
        public=f"no Node can take it ({reason})",  # the message for a caller who may not list Nodes
        missing_kind="" if miss is None else miss.missing_kind,
    )


def _describe_remaining_nodes(count: int, earlier: Sequence[RuledOut]) -> str:
    """Describe the `count` Nodes that are left after the `earlier` reasons.

    After one reason the text says what sets them apart: `the 3 Nodes with GPUs`. After several reasons, no single trait
    does: `the 3 Nodes left for it`.
    """
    noun = "the only Node" if count == 1 else f"the {count} Nodes"
    if not earlier:
        return noun
    trait = _distinguishing_trait(earlier) or "left for it"
    return f"{noun} {trait}"


def _distinguishing_trait(earlier: Sequence[RuledOut]) -> str:
    """Return a phrase such as `with GPUs` for the Nodes that are left, or "" if no single trait sets them apart."""
    # Nobody expects a Pod on the control plane, so that reason counts only if there is no other.
    notable = [ruled for ruled in earlier if ruled.reason != CONTROL_PLANE] or earlier
    if len(notable) != 1:
        return ""
    (ruled,) = notable
    return templates_for(ruled.reason).passed.format_map(template_values(ruled))


def _custom_plugin_with_reason(rejections: NodeRejections, reason: str) -> str | None:
    """Return the name of the custom plugin that gives the reason, if one does."""
    profile = rejections.cycle.profile
    for plugin, reason_of_plugin in profile.reasons:
        if reason_of_plugin == reason and plugin in profile.custom:
            return plugin
    return None


def _headline_of_custom_plugin(plugin: str, reason: str, nodes: str, node_name: str, miss: Nearest | None) -> _Headline:
    message = f"plugin {plugin} rejects {nodes} ({reason})"
    if miss is not None:  # the note has the labels of one Node, and the others may differ
        message += f": on {node_name}, {miss.note}"
    return _Headline(message, summary=f"{reason} (plugin {plugin})")


def _headline_from_templates(rejections: NodeRejections, last: RuledOut, row: int, nodes: str) -> _Headline:
    """Fill in the reason's templates. `nodes` is a phrase such as `the 3 Nodes with GPUs`."""
    reason = last.reason
    if reason in _SPREAD_REASONS and not rejections.needs.spreads:
        # The Pod has no spread constraint of its own, so "its topology spread" would mislead.
        text = f"a default spread constraint of its profile rules out {nodes}"
        return _Headline(message=text, summary=text)

    values = template_values(last)
    values["nodes"] = nodes
    values["what"] = describe_fault(rejections, last, row)
    if reason == INSUFFICIENT:
        values["resource"] = " and ".join(lack.resource for lack in rejections.lacks(row))

    templates = templates_for(reason)
    summary = templates.summary.format_map(values)
    if reason == INSUFFICIENT and values["resource"] == PODS:
        return _Headline(f"{nodes} {values['have']} no room for more Pods", summary)
    return _Headline(templates.message.format_map(values), summary)


def _describe_earlier_nodes(rejections: NodeRejections, ruled: RuledOut) -> str:
    """Return a sentence about Nodes that were ruled out before the cause."""
    nodes = counted(ruled.nodes, "other Node")
    values = template_values(ruled)
    plugin = _custom_plugin_with_reason(rejections, ruled.reason)
    if plugin:
        return f"{nodes} {values['are']} rejected by plugin {plugin} ({ruled.reason})."
    predicate = templates_for(ruled.reason).ruled_out.format_map(values)
    return f"{nodes} {predicate}."
