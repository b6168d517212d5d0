"""The base of all models: frozen, snake_case in Python, camelCase in JSON, and able to keep unknown fields.

Models can hold invalid values, such as an empty name or a policy with neither `basic` nor `gang`, so that validation
can report them. Models must not validate, default or normalise.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Annotated, Any, ClassVar

import msgspec

Int32 = Annotated[int, msgspec.Meta(ge=-(2**31), le=2**31 - 1)]
Int64 = Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]

# metav1.Time: RFC 3339 with whole seconds, always with a time zone.
Time = datetime


class Model(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, repr_omit_defaults=True, rename="camel"):
    """Base of all models. Models compare by value.

    Lists are tuples, and `()` means unset, because the API does not distinguish empty from unset. An unset field is
    None if it is a pointer in Go, and "" if it is a plain string.
    """

    # Unknown fields by JSON name. They are kept on request and written back, but never validated.
    extra: Mapping[str, Any] | None = None

    # Attributes that the API server writes even when unset (Go fields without omitempty).
    served: ClassVar[frozenset[str]] = frozenset()

    # True if the model covers only some fields of the kind. Unknown fields are then always kept and never reported.
    partial: ClassVar[bool] = False


class Empty(Model, frozen=True):
    """An object without fields, used as a marker: `basic: {}`, `single: {}`, `all: {}`."""
