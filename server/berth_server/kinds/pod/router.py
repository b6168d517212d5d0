"""Predicts which new Pods the routing policy gives to Berth.

The routing policy is an admission policy in the Helm chart. It rewrites the schedulerName of new Pods, so that users
need not change their manifests. Berth must predict it for a Pod that does not exist yet, such as the replacement of a
drained Pod. Keep this file and the chart's `templates/routing.yaml` in step.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from berth_server.config.file import KUBE_SCHEDULER_NAME, RoutingConfig
from berth_server.objects.frozen import Frozen
from berth_server.objects.priority_classes import SYSTEM_CLASSES

_STOCK_SCHEDULERS: Final = (KUBE_SCHEDULER_NAME, "gke.io/optimize-utilization-scheduler")
"""The schedulerName that a Pod gets if its template names none. Only Pods with one of these are routed."""
_OPT_OUT_LABEL: Final = "berth.dev/routing"
"""A Pod with the value "false" is not routed, for example so that a webhook can give it to a third scheduler."""


class Router(Frozen):
    """Says which scheduler gets a new Pod. If routing is off, every Pod keeps the scheduler that it names."""

    config: RoutingConfig = msgspec.field(default_factory=RoutingConfig)
    scheduler_name: str = ""
    """The schedulerName that the policy writes."""

    def scheduler_of(self, named: str, namespace: str, priority: int, labels: Mapping[str, str]) -> str:
        """Return the scheduler of a new Pod without a nodeName, whose template has the schedulerName `named`."""
        has_opted_out = labels.get(_OPT_OUT_LABEL) == "false"
        if has_opted_out or not self._applies_to_scheduler(named) or self.is_exempt(named, namespace, priority):
            return named
        routes_all_namespaces = not self.config.namespaces
        return self.scheduler_name if routes_all_namespaces or namespace in self.config.namespaces else named

    def is_exempt(self, named: str, namespace: str, priority: int) -> bool:
        """Whether routing leaves a Pod to kube-scheduler on purpose, so that it can start while Berth is down."""
        is_system = namespace == "kube-system" or priority >= SYSTEM_CLASSES["system-cluster-critical"]
        return self._applies_to_scheduler(named) and (is_system or namespace in self.config.exempt_namespaces)

    def _applies_to_scheduler(self, named: str) -> bool:
        """Whether routing is on, and applies to Pods with the schedulerName `named`."""
        return self.config.enabled and named in _STOCK_SCHEDULERS
