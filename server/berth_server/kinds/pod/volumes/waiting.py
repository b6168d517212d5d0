"""Lists the PersistentVolumeClaims of a Pod for which the scheduler must choose a volume.

If a StorageClass has the binding mode WaitForFirstConsumer, its claims stay unbound until a Pod that uses them is
scheduled. Such a claim is called *waiting* here.
"""

from collections.abc import Iterator
from typing import Final

from berth.amounts import amount
from berth_server.kinds.pod.model.spec import VOLUME_BINDING
from berth_server.kinds.pod.volumes.claims import waiting_class
from berth_server.kinds.pod.volumes.facts import CLAIM, ClaimFacts, ClassFacts, claim_of
from berth_server.kinds.pod.volumes.templates import existing_claims, planned_claims
from berth_server.objects.assumptions import ClaimKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.view import View

_MULTI_NODE_ACCESS_MODES: Final = frozenset({"ReadWriteMany", "ReadOnlyMany"})


class WaitingClaim(Frozen):
    """A claim that waits for its first consumer."""

    name: str
    key: ClaimKey
    """The namespace and name under which Berth remembers the volume that it has chosen for the claim."""
    facts: ClaimFacts
    storage_class: ClassFacts
    uid: str = ""
    """Empty if the claim does not exist yet."""
    version: int = 0
    is_shared: bool = False
    """Whether the members of a group may use the claim from different Nodes."""

    @property
    def title(self) -> str:
        """The claim's name and request, for messages."""
        return f"claim {self.name} ({amount(self.facts.request.size)} of class {self.facts.storage_class})"


def waiting_claims(item: Item, view: View) -> list[WaitingClaim]:
    """Return a Pod's waiting claims, including those that would be created if the Pod were created."""
    return [*_existing_waiting_claims(item, view), *_planned_waiting_claims(item, view)]


def _existing_waiting_claims(item: Item, view: View) -> Iterator[WaitingClaim]:
    for use in existing_claims(item):
        facts = claim_of(view, use)
        if facts is None:
            continue
        storage_class = waiting_class(view, facts)
        if storage_class is None:
            continue

        stored_claim = view.related_object(CLAIM, use.namespace, use.name)
        assert stored_claim is not None
        yield WaitingClaim(
            name=use.name,
            key=(use.namespace, use.name),
            facts=facts,
            storage_class=storage_class,
            uid=stored_claim.uid,
            version=stored_claim.version,
            is_shared=bool(item.group) and _allows_several_nodes(facts),
        )


def _allows_several_nodes(claim: ClaimFacts) -> bool:
    return not _MULTI_NODE_ACCESS_MODES.isdisjoint(claim.request.access_modes)


def _planned_waiting_claims(item: Item, view: View) -> Iterator[WaitingClaim]:
    for name, facts in planned_claims(item, view).items():
        storage_class = waiting_class(view, facts)
        if storage_class is not None:
            yield WaitingClaim(name, _unused_key(view, item.namespace, name), facts, storage_class)


def _unused_key(view: View, namespace: str, name: str) -> ClaimKey:
    """Make up a key such as `data#3` for a claim that does not exist. No real claim has such a name.

    A simulation may place many copies of one Pod. Each copy needs a volume of its own, and so a key of its own.
    """
    keys_in_use = view.assumed(VOLUME_BINDING)
    number = len(keys_in_use)
    while (namespace, f"{name}#{number}") in keys_in_use:
        number += 1
    return namespace, f"{name}#{number}"
