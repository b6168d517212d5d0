"""What a Helm upgrade would do to one object of the release.

`berth simulate --helm` sends each object to the API server as a dry run. The result says whether the server accepts the
object, and how the object differs from the live object in the cluster.
"""

from dataclasses import dataclass, field, replace
from typing import Final

from berth.application.values import JSON, api_group, get, is_suspended, pod_count, put, template_of, text
from berth.manifests.faults import shown

HOOK: Final = "helm.sh/hook"


@dataclass(frozen=True, slots=True)
class TriedObject:
    """An object of a release after a dry run. `body` is what the API server would store, or else the manifest.

    `refusal` and `stall` say that the upgrade will fail, and `doubt` that it may. The other texts only inform the user.
    """

    body: JSON
    is_unchanged: bool = False
    refusal: str = ""
    """Why the upgrade would certainly fail at this object, or empty."""
    doubt: str = ""
    """A failure that is not certain, as when Helm first changes the object's CRD or deletes its namesake."""
    why_unvalidated: str = ""
    """Why a dry run could not validate the object. Harmless upgrades have such objects too, so this is no warning."""
    is_new: bool = False
    is_dropped: bool = False
    """Whether Helm deletes the object, because only the previous revision has it. `body` is then the live object."""
    live: JSON = field(default_factory=dict)
    """The object as the cluster has it now; empty if it is new."""
    api_warnings: tuple[str, ...] = ()
    """The API server's warnings that stop no upgrade, such as one about a deprecated field."""
    caveats: tuple[str, ...] = ()
    """Berth's own findings that suggest no failure, such as that a DaemonSet selects no Node yet."""
    stall: str = ""
    """Why `--wait` would time out at this object, although the API server accepts it, or empty."""

    def with_caveat(self, caveat: str) -> "TriedObject":
        """Return a copy with one more caveat."""
        return replace(self, caveats=(*self.caveats, caveat))

    def with_doubt(self, doubt: str) -> "TriedObject":
        """Return a copy with one more doubt."""
        return replace(self, doubt=f"{self.doubt}; {doubt}" if self.doubt else doubt)

    @property
    def namespace(self) -> str:
        """The object's namespace. Empty for a cluster-scoped object, and for a manifest that leaves it to Helm."""
        return text(self.body, "metadata", "namespace")

    @property
    def events(self) -> list[str]:
        """The events for which the object is a hook, such as `pre-upgrade`. Empty for an ordinary resource."""
        annotation = text(self.body, "metadata", "annotations", HOOK)
        return annotation.split(",") if annotation else []

    @property
    def is_hook(self) -> bool:
        """Whether Helm creates the object afresh, before or after the ordinary resources."""
        return bool(self.events)

    @property
    def is_unbound_claim(self) -> bool:
        """Whether the object is a PersistentVolumeClaim that has no volume yet."""
        return self.body["kind"] == "PersistentVolumeClaim" and text(self.live, "status", "phase") != "Bound"

    @property
    def title(self) -> str:
        """The object's kind and name, for messages."""
        name = text(self.body, "metadata", "name") or text(self.body, "metadata", "generateName")
        return shown(f"{self.body['kind']} {name}")

    @property
    def creates_pods(self) -> bool:
        """Whether the object is a built-in workload that gets new Pods in this upgrade."""
        if self.refusal or self.is_dropped or not is_active_workload(self.body):
            return False
        if self.is_hook or not self.live:
            return True
        if is_suspended(self.live):  # the upgrade resumes it
            return True
        if self.body["kind"] in ("Pod", "Job"):  # these are never replaced
            return False
        has_new_template = comparable_template(self.body) != comparable_template(self.live)
        return has_new_template or self._lacks_pods()

    def _lacks_pods(self) -> bool:
        """Whether the workload is scaled up, or an earlier rollout of this template has not created all its Pods."""
        match self.body["kind"]:
            case "CronJob":
                return False
            case "DaemonSet":
                return self._live_count("updatedNumberScheduled") < self._live_count("desiredNumberScheduled")
            case "Deployment" | "StatefulSet":
                return self._live_count("updatedReplicas") < pod_count(self.body)
        return self._live_count("replicas") < pod_count(self.body)

    def _live_count(self, status_field: str) -> int:
        return get(self.live, "status", status_field) or 0


def is_active_workload(body: JSON) -> bool:
    """Whether the object is a built-in workload that asks for at least one Pod, and is not suspended."""
    if api_group(body) not in ("", "apps", "batch") or body["kind"] == "PodTemplate":
        return False
    if not get(template_of(body), "spec"):
        return False
    return pod_count(body) != 0 and not is_suspended(body)


def comparable_template(workload: JSON) -> JSON:
    """Return a workload's Pod template for comparison, with the annotation of `kubectl rollout restart` blanked.

    The result of a dry run has lost that annotation, so the template would otherwise seem to have changed.
    """
    return dict(put(template_of(workload), ("metadata", "annotations", "kubectl.kubernetes.io/restartedAt"), ""))
