"""Reports devices that are allocated to two ResourceClaims, for example because two schedulers use one device pool.

Berth cannot repair that, because a Pod may be using each claim.
"""

from dataclasses import dataclass, field

from berth_server.kinds.pod.devices.index import conflicts
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader


@dataclass(eq=False)
class ConflictReporter:
    """Logs each conflict once, and keeps the gauge up to date."""

    _reader: Reader
    _telemetry: Telemetry
    _known: set[str] = field(default_factory=set)

    def check(self) -> None:
        """Log the conflicts that are new since the last check, and set the gauge to the number of all conflicts."""
        found = set(conflicts(self._reader.state))
        for conflict in sorted(found - self._known):
            self._telemetry.log.warning(
                "a device is allocated twice: does another scheduler use its pool?", reason=conflict
            )
        self._known = found
        self._telemetry.metrics.device_conflicts.set(len(found))
