"""Builders of the gangs that are declared outside the Workload API. The keys are spelled as their projects do."""

from dataclasses import dataclass
from typing import Any, Final

from berth_server.kube.memory.edits import merge_patch
from testkit.builders import Json, ago, metadata

MIN_COUNT: Final = "berth.dev/min-count"
TOPOLOGY_KEY: Final = "berth.dev/topology-key"
DISRUPTION_MODE: Final = "berth.dev/disruption-mode"


@dataclass(frozen=True)
class Source:
    """One way to declare a gang. Without an `api_version` it has no PodGroup."""

    name: str
    section: str
    link: str
    api_version: str = ""

    @property
    def kind(self) -> str:
        """The name under which a store keeps the PodGroups."""
        return f"PodGroup.{self.api_version.partition('/')[0]}"

    def groups(self, name: str, minimum: int, *, namespace: str = "ns", **spec: Any) -> list[Json]:
        """Build the PodGroup, if this source has one."""
        meta = metadata(name, namespace, f"{self.name}/{namespace}/{name}", 1, creationTimestamp=ago(60))
        group = {"apiVersion": self.api_version, "kind": "PodGroup", "metadata": meta}
        return [group | {"spec": {"minMember": minimum, **spec}}] if self.api_version else []

    def join(self, pod: Json, name: str, minimum: int, *, key: str = "", mode: str = "") -> Json:
        """Return a Pod or a Pod template as a member of the gang."""
        terms = {MIN_COUNT: "" if self.api_version else str(minimum), TOPOLOGY_KEY: key, DISRUPTION_MODE: mode}
        annotations = {annotation: value for annotation, value in terms.items() if value}
        linked = merge_patch(pod, {"metadata": {self.section: {self.link: name}}})
        return merge_patch(linked, {"metadata": {"annotations": annotations}})

    def group_of(self, pod: Json) -> str:
        """Return the name of the gang that a Pod names in this way, or ""."""
        return (pod["metadata"].get(self.section) or {}).get(self.link, "")


COSCHEDULING: Final = Source("coscheduling", "labels", "scheduling.x-k8s.io/pod-group", "scheduling.x-k8s.io/v1alpha1")
VOLCANO: Final = Source("volcano", "annotations", "scheduling.k8s.io/group-name", "scheduling.volcano.sh/v1beta1")
LABEL: Final = Source("label", "labels", "berth.dev/pod-group-name")
SOURCES: Final = (COSCHEDULING, VOLCANO, LABEL)


def crd_of(source: Source, *, has_status: bool) -> Json:
    """Build a CRD for the source's PodGroups that accepts any fields."""
    group, version = source.api_version.split("/")
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    served = {"name": version, "served": True, "storage": True, "schema": schema}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": "PodGroup", "plural": "podgroups"},
        "versions": [served | {"subresources": {"status": {}} if has_status else {}}],
    }
    metadata = {"name": f"podgroups.{group}"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": metadata,
        "spec": spec,
    }
