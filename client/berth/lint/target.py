"""The cluster that manifests are linted for: its Kubernetes version, feature gates and rules."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

from berth.workload import DOCUMENTED, NEWEST, Answer, Gate, PriorityClass, Release, Rules, review
from berth.workload.releases import open_gates
from berth.workload.resources import RESOURCES


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The target cluster. `gates` has the enabled feature gates; None enables all gates that concern groups."""

    release: Release = NEWEST
    rules: Rules = DOCUMENTED  # the release's own rules, and those that the next release adds
    gates: frozenset[Gate] | None = None

    def served(self, kind: str) -> tuple[str, ...]:
        """Return the apiVersions in which the cluster serves a kind. The result is empty if the kind's gate is off."""
        resource = RESOURCES[kind]
        if resource.api_version is not None:  # a Pod or a PriorityClass, which has one version and no gate
            return (resource.api_version,)
        versions = resource.versions(self.release, open_gates(self.gates, self.release))
        return tuple(resource.api_version_in(version) for version in versions)

    def create(self, body: dict[str, Any], api_version: str, classes: Iterable[PriorityClass]) -> Answer:
        """Return the API server's answer to creating the object."""
        return review(
            "create",
            body,
            version=api_version.rpartition("/")[2],  # `v1beta1` for `scheduling.k8s.io/v1beta1`
            classes=classes,
            gates=self.gates,
            rules=self.rules,
            kubernetes=self.release,
        )

    def with_all_gates(self) -> "Target":
        """Return the same cluster with every feature gate enabled."""
        return replace(self, gates=None)
