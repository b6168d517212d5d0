"""What an explanation says, as plain values: why something waits, and which changes would end the wait.

For a Pod that needs more cpu than any Node has free, the `Cause` says so, and a `Remedy` may be "1 more Node".
`inspection.advice` and `inspection` build these values, and `berth why` prints them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from enum import Enum
from typing import Final, NamedTuple

import msgspec

from berth_server.objects.frozen import OMITTED, PSEUDONYM, Frozen, read_only

REFUSED: Final = "FailedCreate"
"""The reason that a controller reports when the API server refuses to create its items, as Kubernetes spells it."""


class Mention(NamedTuple):
    """Another item that a cause names. Its title is hidden from a caller who may not list Pods in its namespace."""

    namespace: str
    title: str


class Cause(Frozen):
    """Why an item or a workload waits."""

    reason: str
    """A word from a closed list."""
    message: str
    """A clause about the item, such as `it needs 3 cpu, more than is free`."""
    facts: Sequence[str] = ()
    """Sentences that support the message."""
    others: Sequence[str] = ()
    """Sentences about the other candidates: those that other reasons ruled out before this one."""
    summary: str = ""
    """A phrase without amounts, which is equal for the items that one change is likely to help."""
    public: str | None = None
    """`message` for a caller who may not list candidates. None if nothing needs hiding."""
    missing_kind: str = ""
    """The kind of object that does not exist, if the reason does not say it."""
    detail: str = ""
    """A more exact phrase than `summary`. It is shown instead if all items with this cause have the same phrase."""
    mentions: Sequence[Mention] = ()
    """The items whose titles begin some of the facts."""
    private_facts: Sequence[str] | None = None
    """The facts that are hidden from a caller who gets `public`. None means all."""

    def as_facts(self, lead: str) -> list[str]:
        """Return the message and the facts as sentences, to be the facts of a more important cause.

        `lead` begins the first sentence, as in "Besides, it needs 3 cpu, more than is free."
        """
        return [f"{lead}, {self.message.removesuffix('.')}.", *self.facts]


class RemedyKind(Enum):
    """The kinds of remedies, from the least to the most harmful. `resources.proto` describes each."""

    WAIT = "Wait"
    DELETE = "Delete"
    STRATEGY = "Strategy"
    CLAIM = "Claim"
    SELECTOR = "Selector"
    UNCORDON = "Uncordon"
    REPAIR = "Repair"
    ADD = "Add"
    # If adding candidates helps too, the tainted ones are not meant for the item. So a toleration comes after.
    TOLERATION = "Toleration"
    REQUESTS = "Requests"


class NewToleration(NamedTuple):
    """A toleration to add to a Pod."""

    key: str
    operator: str
    value: str
    effect: str


class SelectorFix(NamedTuple):
    """A label that a Pod asks for and no Node has, and the label to ask for instead."""

    key: str
    value: str
    new_key: str
    new_value: str


class ClaimFix(NamedTuple):
    """A claim to create with `storage_class`. If that is empty, the claim exists and is to lose its selected Node."""

    name: str
    storage_class: str = ""


class Awaited(NamedTuple):
    """A terminating item that the remedy WAIT waits for."""

    namespace: str
    name: str
    uid: str


class Remedy(Frozen):
    """A change with which a whole request fits. Only the fields that `kind` and `steps` need are set."""

    kind: RemedyKind
    message: str
    """Worded to follow "It would fit with". It names no item of another workload."""
    snippet: str = ""
    """YAML for the manifest."""
    candidate: str = ""
    """Where a request for one item would go, unless that is a new candidate."""
    items: int = 0
    """The number of items that would be placed."""
    tolerations: Sequence[NewToleration] = ()
    selector: SelectorFix | None = None
    requests: Mapping[str, int] = msgspec.field(default_factory=dict)
    """For REQUESTS: the largest total requests of one Pod that fit, by resource. For ADD: a Runtime Pod's capacity."""
    nodes: Sequence[str] = ()
    """For UNCORDON and REPAIR: the Nodes to uncordon or to make healthy."""
    like: str = ""
    """For ADD: the name of the candidate to copy."""
    count: int = 0
    """The number of candidates to add, or of items to wait for."""
    claim: ClaimFix | None = None
    awaited: Sequence[Awaited] = ()
    workload: str = ""
    """The `Kind/name` of the controller whose items would be placed."""
    steps: Sequence[str] = ()
    """Sentences with what else must be done, so that the controller acts on the change."""
    delete_pods: Sequence[str] = ()
    """The Pods to delete, so that their controller creates them from its current template."""
    max_unavailable: int = 0
    """The new value for the Deployment's `strategy.rollingUpdate.maxUnavailable`."""

    def placing(self, candidates: Sequence[str]) -> "Remedy":
        """Return the remedy with its result filled in. `candidates` has the candidate's name for each placed item."""
        is_named = len(candidates) == 1 and not self.added  # a new candidate has no name that a user would know
        return replace(self, items=len(candidates), candidate=candidates[0] if is_named else "")

    @property
    def added(self) -> int:
        """The number of new candidates."""
        return self.count if self.kind is RemedyKind.ADD else 0

    @property
    def phrase(self) -> str:
        """The message with its snippet and its steps."""
        change = f"{self.message}: {self.snippet}" if self.snippet else self.message
        return f"{change}. {' '.join(self.steps)}" if self.steps else change


@read_only
class MissingReplicas:
    """What the status of a controller says about the items that it has not created."""

    owners: tuple[str, ...]
    """The `Kind/name` of the workloads that the missing items would belong to, top first, as in `Item.owners`."""
    reason: str
    created: int
    """How many of the `wanted` items the controller has created."""
    wanted: int
    labels: Mapping[str, str] = field(default_factory=dict, metadata=PSEUDONYM)
    """The controller's own labels, which are usually those of its Pods."""
    message: str = field(default="", metadata=OMITTED)
    """The API server's refusal, if the controller reports it."""
