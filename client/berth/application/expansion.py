"""Stops the translation of custom objects before the result outgrows a request.

A short manifest can ask for a million replicas, and each replica may need a substitute Job of its own. Without a limit,
building those Jobs would exhaust the memory, for a request that could never be sent.
"""

from typing import Final

from berth.application.scope import Scope
from berth.application.values import keys_and_values_below

_MAX_GANGS: Final = 1000
"""The most steps in one request. Each replica with a topology is a gang, and takes one step."""
_MIB: Final = 2**20
_MAX_REQUEST_BYTES: Final = 4 * _MIB
_MIN_BYTES_PER_VALUE: Final = 4
"""The least that one value takes in a request, besides its text."""
_FIX: Final = "give fewer workloads, or fewer replicas of them"


class ExpansionLimit:
    """Limits the Jobs that substitute for the custom objects of one input to what a request can hold.

    The Jobs are counted as they are built, while they still share their templates and so take little memory.
    """

    def __init__(self) -> None:
        self._total_bytes = 0
        self._gang_count = 0

    def count_manifest(self, where: Scope, content: object) -> None:
        """Count a manifest. Raises an InputError about `where` if no request could hold all manifests."""
        self._total_bytes += _min_bytes_in_request(content)
        if self._total_bytes > _MAX_REQUEST_BYTES:
            problem = f"the workloads expand to more than the {_MAX_REQUEST_BYTES // _MIB} MiB of a request"
            raise where.error(f"{problem}; {_FIX}")

    def count_gang(self, where: Scope) -> None:
        """Count a replica with a topology. Raises an InputError about `where` if no request could hold all of them."""
        self._gang_count += 1
        if self._gang_count > _MAX_GANGS:
            raise where.error(f"the workloads have more than {_MAX_GANGS:,} replicas with a topology; {_FIX}")


def _min_bytes_in_request(content: object) -> int:
    """Return a lower bound of the bytes that `content` takes in a request."""
    total = 0
    for value in keys_and_values_below(content):
        total += _MIN_BYTES_PER_VALUE
        if isinstance(value, str):
            total += len(value)
    return total
