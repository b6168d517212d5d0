"""`kinds` in the configuration file: whether Berth watches Pods and Runs, and whether it schedules them."""

from dataclasses import dataclass
from typing import Final, Literal, cast

Mode = Literal["off", "read", "schedule"]
MODES: Final = ("off", "read", "schedule")
RunMode = Literal["auto", "schedule", "off"]
"""With `auto`, Berth schedules Runs whenever their API is served. With `schedule`, it is also not ready until then."""
RUN_MODES: Final = ("auto", "schedule", "off")
DEFAULT_SCHEDULER_NAME: Final = "berth"
MAX_NAME: Final = 63
"""The maximum length of a schedulerName."""
MAX_NAMES: Final = 16


@dataclass(frozen=True, slots=True)
class PodsConfig:
    """`kinds.pod` in the configuration file."""

    mode: Mode | None = None
    """None selects the default: `schedule` for a cluster from files, and `off` for a real cluster."""
    scheduler_names: tuple[str, ...] = (DEFAULT_SCHEDULER_NAME,)
    """In mode `schedule`, Berth schedules the Pods that have one of these schedulerNames."""
    runtime_pods: bool = False
    """Whether Berth also schedules Runtime Pods, which are the Pods with the label `runtime`."""
    extended_schedulers: tuple[str, ...] = ()
    """Other schedulers that have extenders or custom plugins. Answers about their Pods get a caveat.

    They must be listed here because Berth cannot detect such extensions through the API.
    """
    allocate_devices: bool = False
    """Whether Berth allocates devices on a real cluster. Two schedulers that allocate from one pool can collide."""


def mode_of(raw: object) -> Mode | None:
    """Return `raw` as a mode, or None if it is not a valid mode."""
    return cast("Mode", raw) if isinstance(raw, str) and raw in MODES else None


def names_of(raw: object) -> tuple[str, ...] | None:
    """Return `raw` as scheduler names without duplicates, or None if it is not a valid list of names."""
    if not isinstance(raw, list) or not 0 < len(raw) <= MAX_NAMES:
        return None
    good = all(isinstance(each, str) and 0 < len(each) <= MAX_NAME for each in raw)
    return tuple(dict.fromkeys(raw)) if good else None
