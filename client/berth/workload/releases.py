"""The releases of Kubernetes that objects can be judged by, as data: what each serves, fills in and checks.

Nothing else in the library compares release numbers. A new release is a new entry here, a corpus of its verdicts, and
code for what it does that none did before.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from berth.workload.errors import CauseType
from berth.workload.gates import NEEDS, Gate
from berth.workload.rules import Rules

_GROUPS = ("v1beta1", "v1alpha3")


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Release:
    """What a release does that another does not. There is one instance of each, so they compare by identity.

    Attributes:
        name: such as "1.38".
        gates: the feature gates about groups that it has.
        graduated: gates that it has no more, because what they opened is always there.
        versions: of scheduling.k8s.io, by kind; the one that objects are stored in comes first.
        rules: what its API server checks beyond the rules of all releases.
        max_tree_depth: the levels that a tree of templates may have, its leaves included.
        max_group_priority: the highest `priority` of groups and templates; None for any.
        defaults_preemption_policy: groups that say nothing get `PreemptLowerPriority` before admission looks at them,
            so a class of policy Never refuses them.
        protects_composites: new CompositePodGroups get a finalizer, as PodGroups do.
        composite_counts_change: `minGroupCount` of a CompositePodGroup may change.
        parent_needs_workload_always: `workloadRef` may not go from below a parent on update either.
        class_value_changed: the reason of the error about a PriorityClass whose value changes.
    """

    name: str
    gates: frozenset[Gate]
    graduated: frozenset[Gate] = frozenset()
    versions: Mapping[str, tuple[str, ...]]
    rules: Rules = field(default_factory=Rules)
    max_tree_depth: int = 5
    max_group_priority: int | None = None
    defaults_preemption_policy: bool = False
    protects_composites: bool = True
    composite_counts_change: bool = True
    parent_needs_workload_always: bool = True
    class_value_changed: CauseType = CauseType.INVALID

    @property
    def all_gates(self) -> frozenset[Gate]:
        """The gates to open in order to have all that there is for groups."""
        return self.gates - {Gate.EVICTION_REQUESTS}


_V1_37 = Release(
    name="1.37",
    gates=frozenset(Gate),
    versions={"Workload": _GROUPS, "PodGroup": _GROUPS, "CompositePodGroup": ("v1alpha3",)},
    max_tree_depth=4,
    max_group_priority=1_000_000_000,
    defaults_preemption_policy=True,
    protects_composites=False,
    composite_counts_change=False,
    parent_needs_workload_always=False,
    class_value_changed=CauseType.FORBIDDEN,
)
_V1_38 = Release(
    name="1.38",
    gates=frozenset(Gate) - {Gate.PREEMPTION_POLICY},
    graduated=frozenset({Gate.PREEMPTION_POLICY}),
    versions={"Workload": _GROUPS, "PodGroup": _GROUPS, "CompositePodGroup": _GROUPS},
    rules=Rules(all_needs_gang=True, gang_needs_gang=True, all_needs_all=True, one_preemption_policy=True),
)

RELEASES: Mapping[str, Release] = {each.name: each for each in (_V1_37, _V1_38)}
"""By name, the oldest first."""
NEWEST = _V1_38
ALL = NEWEST.all_gates
"""The gates for groups in the newest release. As `gates=ALL`, it opens those of whichever release is reviewed for."""


def release_of(kubernetes: str | Release) -> Release:
    """The release of a name, or the one given.

    Raises:
        ValueError: its rules are not known.
    """
    if isinstance(kubernetes, Release):
        return kubernetes
    if kubernetes not in RELEASES:
        raise ValueError(f"no rules for Kubernetes {kubernetes!r}; there are {' and '.join(RELEASES)}")
    return RELEASES[kubernetes]


def successor(release: Release) -> Release | None:
    """The next release whose rules are known."""
    names = list(RELEASES)
    return RELEASES[following[0]] if (following := names[names.index(release.name) + 1 :]) else None


def open_gates(names: Collection[str] | None, release: Release = NEWEST) -> frozenset[Gate]:
    """Check a set of gates as a component of the release does when it starts; None and ALL open every gate for groups.

    Returns:
        What is open, with the graduated gates.

    Raises:
        ValueError: the release has no gate of that name, or one is open whose prerequisite is closed.
    """
    return _opened(None if names is None or names is ALL else frozenset(names), release)


@lru_cache(maxsize=64)
def rules_in(rules: Rules, release: Release) -> Rules:
    """What an object is judged by: the rules of the release's own server, and those that were asked for."""
    return rules | release.rules


@lru_cache(maxsize=64)
def _opened(names: frozenset[str] | None, release: Release) -> frozenset[Gate]:
    gates = release.all_gates if names is None else frozenset(_known(name, release) for name in sorted(names))
    for gate in sorted(gates):
        for needed in NEEDS.get(gate, ()):
            if needed not in gates:
                raise ValueError(f"{gate} needs {needed}")
    return gates | release.graduated


def _known(name: str, release: Release) -> Gate:
    if name in release.graduated:
        raise ValueError(f"Kubernetes {release.name} has no feature gate {name} any more: what it opened is always on")
    if name not in release.gates:
        raise ValueError(f"Kubernetes {release.name} has no feature gate {name!r} for groups")
    return Gate(name)
