"""Gives the records of a dump of format 1 their names in format 2. `dump.read` calls it before decoding.

Format 1 named each record by its Python module and class, such as `objects.item.Item`. Format 2 has fixed names.
"""

from typing import Any, Final

from berth_server.inspection.replay.encoding import TYPE_KEY, UnknownNameError

# The keys are the strings in stored dumps. They look like module paths, but must not be changed when a module moves.
RECORD_NAMES: Final = {
    "config.file.Config": "Config",
    "config.file.PluginConfig": "PluginConfig",
    "config.file.ProfileConfig": "ProfileConfig",
    "config.groups.GroupsConfig": "GroupsConfig",
    "config.kinds.PodsConfig": "PodsConfig",
    "framework.contracts.Lack": "ResourceShortage",
    "kinds.pod.candidate.NodeFacts": "NodeStatus",
    "kinds.pod.candidate.Unavailable": "NodeAvailability",
    "kinds.pod.item.Ways": "PodEligibility",
    "kinds.pod.related.VolumeFacts": "PersistentVolume",
    "kinds.pod.requests.Asked": "PodRequests",
    "kinds.pod.selection.NodeOperator": "NodeSelectorOperator",
    "kinds.pod.selection.NodeRequirement": "NodeSelectorRequirement",
    "kinds.pod.selection.NodeTerm": "NodeSelectorTerm",
    "kinds.pod.spec.ClaimUse": "VolumeClaimRef",
    "kinds.pod.spec.HostPort": "HostPort",
    "kinds.pod.spec.PodNeeds": "PodSpec",
    "kinds.pod.taints.Taint": "Taint",
    "kinds.pod.taints.Toleration": "Toleration",
    "kinds.pod.terms.Affinities": "PodAffinity",
    "kinds.pod.terms.Bearing": "ExistingPodTerm",
    "kinds.pod.terms.Role": "ExistingPodTermRole",
    "kinds.pod.terms.Spread": "TopologySpreadConstraint",
    "kinds.pod.terms.Term": "PodAffinityTerm",
    "kinds.run.item.Retry": "RunRetry",
    "kinds.run.spec.ParsedSpec": "RunSpec",
    "kinds.run.words.Availability": "RuntimePodAvailability",
    "kinds.run.workspace.Workspace": "Workspace",
    "objects.candidate.Candidate": "Candidate",
    "objects.candidate.CandidateRef": "CandidateRef",
    "objects.candidate.PoolKey": "Pool",
    "objects.faults.Fault": "SpecError",
    "objects.faults.InvalidSpec": "InvalidSpec",
    "objects.faults.UnsupportedField": "UnsupportedField",
    "objects.group.Group": "Group",
    "objects.item.Item": "Item",
    "objects.item.Stage": "ItemStage",
    "objects.related.Related": "RelatedObject",
    "objects.selectors.Operator": "LabelOperator",
    "objects.selectors.Requirement": "LabelRequirement",
    "objects.selectors.Selector": "LabelSelector",
    "placement.answers.Diagnosis": "Diagnosis",
    "placement.answers.ReasonCount": "ReasonCount",
    "placement.decisions.Basis": "DecisionBasis",
    "placement.decisions.Decision": "Decision",
    "placement.decisions.Placement": "Placement",
    "placement.decisions.Result": "DecisionResult",
    "placement.history.dump.Header": "Header",
    "queue.key.PendingRow": "QueueEntry",
    "queue.key.PendingState": "QueueState",
    "queue.key.QueueKey": "QueueKey",
    "queue.key.Rank": "QueueRank",
    "state.journal.Table": "JournalTable",
    "state.reservations.Reservation": "Reservation",
    "state.reservations.State": "ReservationState",
}


def migrate(raw: Any) -> None:
    """Rename the records of a parsed document in place. Raises UnknownNameError."""
    if type(raw) is list:
        for child in raw:
            migrate(child)
    elif type(raw) is dict:
        if TYPE_KEY in raw:
            if raw[TYPE_KEY] not in RECORD_NAMES:
                raise UnknownNameError("record", raw[TYPE_KEY])
            raw[TYPE_KEY] = RECORD_NAMES[raw[TYPE_KEY]]
        for child in raw.values():
            migrate(child)
