"""Reports devices that are in two claims. Berth cannot repair that, because a Pod may be using each claim."""

from dataclasses import dataclass, field

from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry


@dataclass(eq=False)
class ConflictReporter:
    """Logs each conflict once, and keeps the gauge up to date."""

    _reader: Reader
    _telemetry: Telemetry
    _known: set[str] = field(default_factory=set)

    def check(self) -> None:
        """Look for conflicts."""
        conflicts = {
            conflict for kind in self._reader.kinds for conflict in kind.eligibility.conflicts(self._reader.state)
        }
        for conflict in sorted(conflicts - self._known):
            self._telemetry.log.warning(
                "a device is allocated twice: does another scheduler use its pool?", reason=conflict
            )
        self._known = conflicts
        self._telemetry.metrics.device_conflicts.set(len(conflicts))
