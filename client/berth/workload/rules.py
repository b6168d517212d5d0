"""Validation rules that only some releases enforce, each with its own switch.

The rules that the selected Kubernetes release enforces are always on. `rules="documented"` adds warnings and the rules
of the next release. To turn off one of these, use `dataclasses.replace(DOCUMENTED, all_needs_gang=False)`.
"""

from dataclasses import dataclass, fields


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """A set of rules beyond those that every release enforces.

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
