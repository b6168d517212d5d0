"""Describes the finalizers that keep a Pod or a claim from going away after its deletion, for `berth why`.

The description is stored in a `Stall`, the record for anything that holds a Pod up.
"""

from berth_server.kinds.pod.model.reports import Stall, shortened


def deletion_of(finalizers: object) -> Stall | None:
    """Return a Stall for the `metadata.finalizers` of an object, or None if it has none.

    Its message names them, as in `the finalizer example.com/backup`.
    """
    if not (finalizers and isinstance(finalizers, list)):
        return None
    noun = "finalizer" if len(finalizers) == 1 else "finalizers"
    names = shortened(", ".join(map(str, finalizers)))
    return Stall("Finalizers", message=f"the {noun} {names}")


def held_by(deletion: Stall) -> str:
    """Return a phrase such as `held by the finalizer example.com/backup`. A redacted dump has no names."""
    return f"held by {deletion.message or 'a finalizer'}"
