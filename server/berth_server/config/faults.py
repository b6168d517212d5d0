"""The error for an invalid configuration."""

from collections.abc import Sequence


class ConfigError(ValueError):
    """The configuration is invalid. `faults` has one line for each error; each line starts with the location."""

    def __init__(self, faults: Sequence[str]) -> None:
        super().__init__("\n".join(faults))
        self.faults = tuple(faults)
