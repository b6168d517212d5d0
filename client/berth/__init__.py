"""Berth's client SDK, command line and Workload API library.

The client is imported on first use, because importing gRPC takes longer than most commands and library calls.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from berth import errors, listing, whatif
    from berth.client import Client
    from berth.errors import BerthError, FieldViolation
    from berth.items import composite_pod_group, inline_group, manifest, pod, pod_group, ref, run
    from berth.offline import OfflineClient, SyncOfflineClient
    from berth.outcomes import (
        AlreadyAssigned,
        AlreadyReserved,
        Fits,
        Ineligible,
        Invalid,
        Outcome,
        Reserved,
        Unrecognized,
        Unschedulable,
        batch_results,
        outcome,
    )
    from berth.stream import StreamClient
    from berth.sync import SyncClient
    from berth.tokens import tls_credentials, with_token_file

__all__ = [
    "AlreadyAssigned",
    "AlreadyReserved",
    "BerthError",
    "Client",
    "FieldViolation",
    "Fits",
    "Ineligible",
    "Invalid",
    "OfflineClient",
    "Outcome",
    "Reserved",
    "StreamClient",
    "SyncClient",
    "SyncOfflineClient",
    "Unrecognized",
    "Unschedulable",
    "batch_results",
    "composite_pod_group",
    "errors",
    "inline_group",
    "listing",
    "manifest",
    "outcome",
    "pod",
    "pod_group",
    "ref",
    "run",
    "tls_credentials",
    "whatif",
    "with_token_file",
]

_MODULES = {
    "Client": "berth.client",
    "StreamClient": "berth.stream",
    "SyncClient": "berth.sync",
    **dict.fromkeys(("OfflineClient", "SyncOfflineClient"), "berth.offline"),
    **dict.fromkeys(("BerthError", "FieldViolation"), "berth.errors"),
    **dict.fromkeys(
        ("composite_pod_group", "inline_group", "manifest", "pod", "pod_group", "ref", "run"), "berth.items"
    ),
    **dict.fromkeys(("tls_credentials", "with_token_file"), "berth.tokens"),
}


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if name in ("errors", "listing", "whatif"):
        return import_module(f"berth.{name}")
    return getattr(import_module(_MODULES.get(name, "berth.outcomes")), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
