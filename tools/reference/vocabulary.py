"""Lists the reasons and metrics that programs and dashboards match on, for a server with every kind enabled."""

from collections.abc import Iterator
from typing import Final

from prometheus_client import CollectorRegistry, Metric

from berth_server.api.errors import ALWAYS_PASSING, PlacementError, Reason
from berth_server.app.components import build_kinds, engines_of, groups_of
from berth_server.app.metrics import build_metrics
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.assembly import IncompleteReason
from berth_server.guard.metrics import GuardMetrics
from berth_server.inspection.explain.reason import FitReason
from berth_server.kinds.pod.messages import PHRASES
from berth_server.objects.eligibility import IneligibleReason
from berth_server.rpc import errors
from tools.reference.markdown import code, table

_SETTINGS: Final = Settings(cluster="-")
_KINDS: Final = Kinds(build_kinds(_SETTINGS, Config()), groups_of(_SETTINGS, Config()))
_ENGINES: Final = engines_of(Config(), _KINDS)
_UNLISTED: Final = ("grpc_", "berth_build_info", "berth_pool_", "kruntimes_scheduler_filter_rejections")
"""Families whose label values depend on the calls, the cluster or the build, or have a page of their own."""


def reasons() -> Iterator[str]:
    """Yield the tables of error, rejection and wait reasons."""
    yield "A newer server may add reasons, so handle those that you do not know."
    yield "## Errors"
    yield (
        "[The gRPC API](../reference/api.md#errors) lists the reasons with their codes. Every error has a"
        " `google.rpc.ErrorInfo`, and these have more details:"
    )
    by_details: dict[str, list[str]] = {}
    for reason in Reason:
        _, *details = errors.message_of(PlacementError(reason, "")).details
        if details:
            names = code(*(detail.TypeName().rpartition(".")[2] for detail in details))
            by_details.setdefault(names, []).append(reason.value)
    yield table(["details", "reasons"], [[names, code(*words)] for names, words in by_details.items()])
    yield (
        'A [transient error](../reference/api.md#transient-and-final-errors) has `passing: "true"` in its metadata. An'
        " error of the second row is final unless it has that key."
    )
    passing = [reason.value for reason in Reason if reason in ALWAYS_PASSING]
    final = [reason.value for reason in Reason if reason not in ALWAYS_PASSING]
    yield table(["errors are", "reasons"], [["transient", code(*passing)], ["final", code(*final)]])
    yield "## Why a candidate rejects a Run"
    yield "[Runs](../reference/runs.md#filters) lists the reasons, and what resolves each."
    yield "## Why a candidate rejects a Pod"
    yield "In the order of the filters. [Pods](../concepts/pods.md) has the rules."
    profile = _ENGINES["default"]["Pod"].profile
    rows = []
    for plugin, word in profile.reasons:
        events = sorted({hint.change.replace("_", " ") for hint in profile.hints[word]})
        rows.append([code(word), plugin, PHRASES[word], ", ".join(events)])
    yield table(["reason", "plugin", "in a status message", "tried again after"], rows)
    yield "## Why something waits otherwise"
    others = {
        "[an item is not eligible](Plan.md)": IneligibleReason,
        "[an item fits](Explain.md)": FitReason,
        "[a group is not evaluated](../concepts/groups.md)": IncompleteReason,
    }
    yield table(["when", "reasons"], [[when, code(*(each.value for each in words))] for when, words in others.items()])


def metrics() -> Iterator[str]:
    """Yield every family of metrics with its label values and buckets."""
    registry = CollectorRegistry()
    built = build_metrics(registry, _KINDS, _ENGINES)
    GuardMetrics(registry)
    built.create_all_series()
    built.set_build("")
    built.call_observer("", "")("OK", 0.0)
    for gauge in built.pool_gauges:
        gauge.set_all({("",) * gauge.label_count: 0})
    yield "[Observability](../reference/observability.md#metrics) explains how to scrape and read them."
    rows = (
        [code(each.name + ("_total" if each.type == "counter" else "")), each.type, each.documentation, _labels(each)]
        for each in registry.collect()
    )
    yield table(["metric", "type", "help", "labels"], sorted(rows))


def _labels(family: Metric) -> str:
    values: dict[str, dict[str, None]] = {}
    for sample in family.samples:
        for label, value in sample.labels.items():
            values.setdefault(label, {})[value] = None
    return "; ".join(
        code(label) if family.name.startswith(_UNLISTED) and label != "le" else f"{code(label)}: {', '.join(found)}"
        for label, found in values.items()
    )
