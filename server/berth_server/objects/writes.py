"""Writes to Kubernetes as plain values. The adapters for Pods and Runs build them; `kube/writer.py` sends them.

A patch lists only Berth's own conditions. The writer merges them into the object's newest conditions when it sends the
patch.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from berth_server.objects.candidate import CandidateRef
from berth_server.objects.conditions import OwnCondition

NOW: Final = object()
"""A placeholder in a patch. The writer replaces it with the time of sending."""


@dataclass(frozen=True, slots=True)
class StatusPatch:
    """A merge patch of the status subresource (RFC 7386), and the conditions that Berth sets with it."""

    status: Mapping[str, Any]
    conditions: Sequence[OwnCondition] = ()


@dataclass(frozen=True, slots=True)
class Binding:
    """A POST to the binding subresource. The API server assigns the item without checking the candidate."""

    candidate: CandidateRef


Write = StatusPatch | Binding
