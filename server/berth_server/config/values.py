"""Types of values that several sections of the configuration file share."""

from typing import Annotated

from msgspec import Meta

from berth.durations import parse_duration


def duration(zero: str = "") -> Meta:
    """Annotate seconds that the file gives as a duration. `zero` says what 0 means; without it, 0 is refused."""

    def parse(raw: object) -> float:
        seconds = parse_duration(str(raw))
        if seconds is None or seconds < 0:
            raise ValueError
        if seconds == 0 and not zero:
            raise ValueError
        return seconds

    description = "a duration such as 5m"
    if zero:
        description += f", or 0 for {zero}"
    return Meta(description=description, extra={"parse": parse})


Count = Annotated[int, Meta(ge=1, le=1_000_000)]
