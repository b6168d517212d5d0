"""Sets up the server's metrics for its kinds and plugins."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from berth_server.app.components import (
    custom_plugin_names,
    profiles_in,
)
from berth_server.framework.custom.calls import problem_of
from berth_server.framework.engine import Engines
from berth_server.framework.extension_points import PluginObserver
from berth_server.framework.kinds import Kinds
from berth_server.objects.followed import Api
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics
from berth_server.queue.wait import WAIT_REASONS

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry


def build_metrics(registry: "CollectorRegistry | None", kinds: Kinds, engines: Engines) -> Metrics:
    """Build the metrics, with a series for each watched resource and each rejection reason of a filter plugin."""
    rejections: set[tuple[str, str]] = set()  # pairs of a plugin and a reason
    for profile in profiles_in(engines):
        rejections.update(profile.reasons)
    resource_labels = {kind: _resource_label(kind, followed.api) for kind, followed in kinds.followed.items()}
    plugin_names = custom_plugin_names(engines)
    return Metrics(
        registry,
        rejections=sorted(rejections),
        resources=resource_labels,
        plugins=sorted(plugin_names),
        wait_reasons=WAIT_REASONS,
    )


def _resource_label(kind: str, api: Api) -> str:
    # Three resources have the plural `podgroups`, so those of other projects are labelled with their API group too.
    return api.resource if kind in FOREIGN_KINDS else api.plural


def observe_plugins(engines: Engines, metrics: Metrics, log: Log) -> None:
    """Report the running time and the failures of the custom plugins from now on."""
    observers = {name: _Observer(name, metrics, log) for name in custom_plugin_names(engines)}
    for profile in profiles_in(engines):
        for name, plugin in profile.custom.items():
            plugin.observe(observers[name])


@dataclass
class _Observer(PluginObserver):
    """Records the running time and the failures of one custom plugin."""

    _name: str
    _metrics: Metrics
    _log: Log
    _logged_problem: str = ""

    def ran(self, seconds: float) -> None:
        self._metrics.plugin_duration[self._name].observe(seconds)

    def failed(self, error: BaseException) -> None:
        self._metrics.plugin_errors[self._name].inc()
        # A broken plugin fails for every item, so a repeated traceback is logged only once.
        problem = problem_of(error)
        if problem != self._logged_problem:
            self._logged_problem = problem
            self._log.exception("a plugin failed", plugin=self._name, problem=problem)
