"""Rewords the errors of the CEL library for users: one line, without status codes, and with a fix if one is known."""

import re
from typing import Final

from berth_server.kinds.pod.devices.cel_boxes import BOX_TYPE_NAME

_STATUS: Final = re.compile(r"^[A-Z_]+: (ERROR: <input>:)?| \[[A-Z_]+\]$")
"""Matches the status code that the library puts before or after a message, such as `INVALID_ARGUMENT: `."""
_MISSING_KEY: Final = re.compile(r'Key not found in map : "?(.*?)"?$')
_MAX_MESSAGE: Final = 400
"""Error messages are cut to this length, because one may quote a long string and is cached for each device."""


def reword_error(error: object) -> str:
    """Return the message for an exception of the library, or for the error value of an evaluation."""
    first_line, _, _ = str(error).partition("\n")
    text = _STATUS.sub("", first_line[:_MAX_MESSAGE])

    missing_key = _MISSING_KEY.match(text)
    if missing_key:
        return f"no such key: {missing_key[1]}; guard it with has(), or use .? and orValue()"
    if BOX_TYPE_NAME in text:
        # The message names the protobuf type in which Berth wraps quantities and versions.
        text = text.replace(BOX_TYPE_NAME, "quantity or version")
        return f"{text}; compare them with compareTo(), isGreaterThan() or isLessThan()"
    return text
