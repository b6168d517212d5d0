"""Runtime type checks for the values that a controller passes to the builder.

Without them, a raw dict or a value not wrapped in a Block would cause an AttributeError deep inside the builder.
"""

from collections.abc import Sequence

from berth.workload.builder.errors import BuilderError
from berth.workload.models import Model, PodGroupResourceClaim
from berth.workload.type_checks import DecodeError, describe, wrong_type


def expect(name: str, value: object, kinds: type | tuple[type, ...], path: str = "") -> None:
    """Check that a value is None or of one of the types. A model is checked recursively.

    Raises:
        BuilderError: the type is wrong. Its `field` is `path` plus the location within the model.
    """
    if value is None:
        return
    if not isinstance(value, kinds):
        allowed_types = kinds if isinstance(kinds, tuple) else (kinds,)
        names = " or ".join(allowed.__name__ for allowed in allowed_types)
        hint = "; read it with read_part" if isinstance(value, dict) else ""
        raise BuilderError(f"{name}: expected {names}, not {describe(value)}{hint}", path)
    if isinstance(value, Model):
        wrong: DecodeError | None = wrong_type(value, type(value), path)
        if wrong is not None:
            raise BuilderError(f"{name}: {wrong.problem}", wrong.field)


def expect_claims(name: str, value: object, path: str = "") -> None:
    """Check that a value is None or a sequence of claims.

    Raises:
        BuilderError: the type is wrong.
    """
    if isinstance(value, str) or not isinstance(value, Sequence | None):
        raise BuilderError(f"{name}: expected a sequence of claims, not {describe(value)}", path)
    for index, element in enumerate(value or ()):
        expect(name, element, PodGroupResourceClaim, f"{path}[{index}]")
