"""The supported Kubernetes releases as data: what each one serves, defaults and validates.

No other module compares release numbers. To add a release, add an entry here, a corpus of its API server's answers, and
code for any new behaviour.

A `Release` has the feature gates that it knows, and the `Rules` that it enforces. The functions look up a release,
gates and rules by the names that a caller gives. An *open* gate is an enabled one.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields
from functools import lru_cache

from berth.workload.errors import CauseType
from berth.workload.gates import NEEDS, Gate

_BOTH_VERSIONS = ("v1beta1", "v1alpha3")


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """A set of rules beyond those that every release enforces.

    The rules that the selected Kubernetes release enforces are always on. `rules="documented"` adds warnings and the
    rules of the next release. To turn off one of these, use `dataclasses.replace(DOCUMENTED, all_needs_gang=False)`.

    Attributes:
        all_needs_gang: the disruption mode `all` requires the policy `gang`, in templates and groups. Checked on
            create.
        gang_needs_gang: if a composite template has the policy `gang`, so must its direct children. Checked on create
            and on every update.
        all_needs_all: if a composite template has the disruption mode `all`, so must its direct children. Checked on
            create and on every update.
        one_preemption_policy: all templates of a Workload must have the same `preemptionPolicy`, or none. Checked on
            create.
        warn_unknown_class: warn about a template that names an unknown PriorityClass.
    """

    all_needs_gang: bool = False
    gang_needs_gang: bool = False
    all_needs_all: bool = False
    one_preemption_policy: bool = False
    warn_unknown_class: bool = False

    def __or__(self, other: "Rules") -> "Rules":
        """Return the union of two rule sets."""
        return Rules(**{rule.name: getattr(self, rule.name) or getattr(other, rule.name) for rule in fields(self)})


SERVER = Rules()
DOCUMENTED = Rules(
    all_needs_gang=True, gang_needs_gang=True, all_needs_all=True, one_preemption_policy=True, warn_unknown_class=True
)


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Release:
    """The behaviour that differs between releases. Each release has one instance, and they compare by identity.

    Attributes:
        name: such as "1.38".
        gates: the release's feature gates that concern groups.
        graduated: gates that were removed because their feature is always enabled.
        versions: the served versions of scheduling.k8s.io by kind, with the storage version first.
        rules: the checks that its API server makes beyond those common to all releases.
        max_tree_depth: the maximum depth of a tree of templates, including the leaves.
        max_group_priority: the highest `priority` of groups and templates; None for no limit.
        defaults_preemption_policy: a group without a policy gets `PreemptLowerPriority` before admission, so a class
            with the policy Never rejects it.
        protects_composites: new CompositePodGroups get a finalizer, as PodGroups do.
        composite_counts_change: `minGroupCount` of a CompositePodGroup may change.
        parent_needs_workload_always: a group with a parent needs `workloadRef` on update, not only on create.
        class_value_changed: the cause type of the error for changing a PriorityClass's value.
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
        """The gates that enable every group feature."""
        # Eviction requests are no feature of groups. That gate only enables a Pod field that rules a group out.
        return self.gates - {Gate.EVICTION_REQUESTS}


_V1_37 = Release(
    name="1.37",
    gates=frozenset(Gate),
    versions={"Workload": _BOTH_VERSIONS, "PodGroup": _BOTH_VERSIONS, "CompositePodGroup": ("v1alpha3",)},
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
    versions={"Workload": _BOTH_VERSIONS, "PodGroup": _BOTH_VERSIONS, "CompositePodGroup": _BOTH_VERSIONS},
    rules=Rules(all_needs_gang=True, gang_needs_gang=True, all_needs_all=True, one_preemption_policy=True),
)

RELEASES: Mapping[str, Release] = {release.name: release for release in (_V1_37, _V1_38)}
"""The releases by name, oldest first."""
NEWEST = _V1_38
ALL = NEWEST.all_gates
"""The group gates of the newest release. Passing `gates=ALL` enables those of whichever release is selected."""


def release_of(kubernetes: str | Release) -> Release:
    """Return the release with this name. A Release is returned unchanged.

    Raises:
        ValueError: the release is not supported.
    """
    if isinstance(kubernetes, Release):
        return kubernetes
    if kubernetes not in RELEASES:
        raise ValueError(f"no rules for Kubernetes {kubernetes!r}; there are {' and '.join(RELEASES)}")
    return RELEASES[kubernetes]


def successor(release: Release) -> Release | None:
    """Return the next supported release, or None for the newest."""
    names = list(RELEASES)
    next_index = names.index(release.name) + 1
    if next_index == len(names):
        return None
    return RELEASES[names[next_index]]


def open_gates(names: Collection[str] | None, release: Release = NEWEST) -> frozenset[Gate]:
    """Validate a set of gates as the release's components do at startup. None and ALL enable every group gate.

    Returns:
        The enabled gates, including the graduated ones.

    Raises:
        ValueError: the release has no gate of that name, or a gate depends on one that is disabled.
    """
    # ALL has the newest release's gates, which another release may lack, so ALL is recognized by identity.
    if names is None or names is ALL:
        return _enabled_gates(None, release)
    return _enabled_gates(frozenset(names), release)


@lru_cache(maxsize=64)
def _enabled_gates(names: frozenset[str] | None, release: Release) -> frozenset[Gate]:
    """Do the work of `open_gates`, with arguments that a cache can hash. None stands for every group gate."""
    gates = release.all_gates if names is None else _gates_named(names, release)
    for gate in sorted(gates):
        for needed in NEEDS.get(gate, ()):  # the gates that must be enabled along with this one
            if needed not in gates:
                raise ValueError(f"{gate} needs {needed}")
    return gates | release.graduated


def _gates_named(names: frozenset[str], release: Release) -> frozenset[Gate]:
    return frozenset(_gate_named(name, release) for name in sorted(names))


def _gate_named(name: str, release: Release) -> Gate:
    if name in release.graduated:
        raise ValueError(
            f"Kubernetes {release.name} has no feature gate {name} any more: the feature is always enabled"
        )
    if name not in release.gates:
        raise ValueError(f"Kubernetes {release.name} has no feature gate {name!r} for groups")
    return Gate(name)


def rules_of(rules: str | Rules) -> Rules:
    """Return the rule set named "server" or "documented". A Rules object is returned unchanged.

    Raises:
        ValueError: no rule set has that name.
    """
    if isinstance(rules, Rules):
        return rules
    if rules not in ("server", "documented"):
        raise ValueError(f"no rule set {rules!r}; there are server and documented")
    return SERVER if rules == "server" else DOCUMENTED


@lru_cache(maxsize=64)
def rules_in(rules: Rules, release: Release) -> Rules:
    """Return the requested rules plus those that the release's API server enforces."""
    return rules | release.rules
