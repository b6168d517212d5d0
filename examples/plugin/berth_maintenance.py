"""Keeps Pods off Nodes that are under maintenance."""

from berth.plugins import Candidate, Filter, Item, Reads

LABEL = "example.com/maintenance"


class Maintenance(Filter):
    kinds = ("Pod",)
    reasons = ("UnderMaintenance",)
    reads = Reads(item_namespace=True, candidate_labels=[LABEL])

    exempt_namespaces: tuple[str, ...] = ()  # an argument

    def filter(self, item: Item, candidate: Candidate) -> str | None:
        if LABEL in candidate.labels and item.namespace not in self.exempt_namespaces:
            return "UnderMaintenance"
        return None
