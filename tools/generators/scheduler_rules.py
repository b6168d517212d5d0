"""Reads scheduler_rules.yaml and generates its page in the docs.

Run as a program, it reads the feature gates from Kubernetes' sources, which needs Go, and rewrites that page.
"""

from pathlib import Path
from typing import Final

import msgspec
import yaml

from testkit.paths import ROOT
from tools.generators import feature_gates

TABLE: Final = Path(__file__).with_suffix(".yaml")
PAGE: Final = ROOT / "docs" / "generated" / "scheduler-rules.md"
_SECTIONS: Final = yaml.safe_load(TABLE.read_text())
SCHEMAS: Final = tuple(name for name in _SECTIONS if name != "plugins")
"""Types of core/v1 and resource/v1."""
_HEAD: Final = """\
# Rules of kube-scheduler

<!-- Generated from tools/generators/scheduler_rules.yaml by `make rules-docs`. -->

This page lists every default plugin of kube-scheduler 1.38, and the fields of a Pod, a Node, a ResourceSlice and a
ResourceClaim. A test compares the lists with the real programs, so a new Kubernetes release cannot add a plugin or
such a field unnoticed. The stage of a field, and whether it is on by default, come from Kubernetes' sources.

- **evaluated**: Berth follows the rule, apart from the [listed differences](../reference/differences.md).
- **caveat**: Berth does not follow all of the rule. An answer that it could change has a
  [caveat](../concepts/pods.md#unsupported-constraints).
- **irrelevant**: the rule does not change where a Pod is placed.
"""


class Rule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How Berth treats one plugin or field. The table's header explains the keys."""

    evaluated: str = ""
    caveat: str = ""
    irrelevant: str = ""
    filter: str = ""
    score: str = ""
    weight: int = 0
    gate: str = ""
    admission: bool = False

    def __post_init__(self) -> None:
        if sum(map(bool, (self.evaluated, self.caveat, self.irrelevant))) != 1:
            raise ValueError("set exactly one of evaluated, caveat and irrelevant")

    @property
    def status(self) -> str:
        """How Berth treats the rule."""
        if self.evaluated:
            return "evaluated"
        return "caveat" if self.caveat else "irrelevant"


def rules(section: str) -> dict[str, Rule]:
    """Return the entries of `plugins` or of one of the SCHEMAS, by name."""
    return msgspec.convert(_SECTIONS[section], dict[str, Rule])


def page() -> str:
    """Return the page."""
    lines = [_HEAD, "## Plugins\n", "| plugin | status | Berth's plugin | notes |", "|---|---|---|---|"]
    for name, rule in rules("plugins").items():
        ours = rule.filter or rule.score
        gate = f" kube-scheduler needs the feature gate {rule.gate}." if rule.gate else ""
        lines.append(f"| `{name}` | {rule.status} | {f'`{ours}`' if ours else '-'} | {_notes(rule)}{gate} |")
    gates = feature_gates.stored()
    for schema in SCHEMAS:
        lines += [f"\n## {schema}\n", "| field | stage | status | notes |", "|---|---|---|---|"]
        for name, rule in rules(schema).items():
            lines.append(f"| `{name}` | {_stage(gates.get(f'{schema}.{name}', {}))} | {rule.status} | {_notes(rule)} |")
    return "\n".join(lines) + "\n"


def _stage(gates: dict[str, dict[str, str | bool]]) -> str:
    stages = [
        f"{str(gate['stage']).lower()}, {'on' if gate['default'] else 'off'} (`{name}`)"
        for name, gate in gates.items()
        if gate["stage"] != "GA"
    ]
    return "; ".join(stages) or "GA"


def _notes(rule: Rule) -> str:
    return rule.evaluated or rule.caveat or rule.irrelevant


if __name__ == "__main__":
    feature_gates.store(feature_gates.from_sources(SCHEMAS))
    PAGE.write_text(page())
