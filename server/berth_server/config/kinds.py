"""`kinds` in the configuration file: which kinds of item Berth watches, and which it schedules."""

from dataclasses import dataclass
from typing import Final, Literal, cast

Mode = Literal["off", "read", "schedule"]
MODES: Final = ("off", "read", "schedule")
RunMode = Literal["auto", "schedule", "off"]
"""auto: schedule Runs whenever their API is served. schedule: also wait for that API before becoming ready."""
RUN_MODES: Final = ("auto", "schedule", "off")
DEFAULT_SCHEDULER_NAME: Final = "berth"
MAX_NAME: Final = 63
"""Of a schedulerName, as an API server takes it."""
MAX_NAMES: Final = 16


@dataclass(frozen=True, slots=True)
class PodsConfig:
    """`kinds.pod`. `mode` None: schedule where the cluster comes from files, off on a real one.

    `scheduler_names`: whose Pods are scheduled, with mode schedule. `runtime_pods`: those with label `runtime` too.
    `extended_schedulers`: those with extenders or plugins of their own, which the API does not reveal.
    """

    mode: Mode | None = None
    scheduler_names: tuple[str, ...] = (DEFAULT_SCHEDULER_NAME,)
    runtime_pods: bool = False
    extended_schedulers: tuple[str, ...] = ()


def mode_of(raw: object) -> Mode | None:
    """Return the mode that a value of the file means; None: it is none."""
    return cast("Mode", raw) if isinstance(raw, str) and raw in MODES else None


def names_of(raw: object) -> tuple[str, ...] | None:
    """Return a list of names, each once; None: it is none."""
    if not isinstance(raw, list) or not 0 < len(raw) <= MAX_NAMES:
        return None
    good = all(isinstance(each, str) and 0 < len(each) <= MAX_NAME for each in raw)
    return tuple(dict.fromkeys(raw)) if good else None
