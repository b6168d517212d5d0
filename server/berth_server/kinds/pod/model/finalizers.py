"""Keeps and words the finalizers that hold a Pod or a claim while it is being deleted."""

from berth_server.kinds.pod.model.reports import Stall, shortened


def deletion_of(finalizers: object) -> Stall | None:
    """Return a Stall whose message lists the `metadata.finalizers` of an object, or None if it has none."""
    if not (finalizers and isinstance(finalizers, list)):
        return None
    return Stall("Finalizers", message=shortened(", ".join(map(str, finalizers))))


def held_by(deletion: Stall) -> str:
    """Return a phrase such as `held by the finalizer example.com/backup`."""
    if not deletion.message:  # a redacted dump has no names
        return "held by a finalizer"
    noun = "finalizers" if ", " in deletion.message else "finalizer"
    return f"held by the {noun} {deletion.message}"
