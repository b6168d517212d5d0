"""Name formats, from apimachinery's content checks: short and long names, label keys and values, and path segments.

Each function yields one message for each violation that the API server would report, and runs in linear time. Lengths
are in bytes.
"""

import re
from collections.abc import Iterator

_DNS_LABEL = "[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_SHORT_NAME = re.compile(_DNS_LABEL)
_LONG_NAME = re.compile(rf"{_DNS_LABEL}(?:\.{_DNS_LABEL})*")
_LABEL_KEY_NAME = re.compile("(?:[A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]")

# The most bytes in a DNS label, in the name part of a label's key, and in a label's value.
MAX_LABEL = 63
MAX_LONG_NAME = 253


def byte_length(text: str) -> int:
    """Return the length in UTF-8 bytes, as the API counts it. A lone surrogate, which JSON allows, counts as three."""
    return len(text) if text.isascii() else len(text.encode("utf-8", "surrogatepass"))


def short_name(text: str) -> Iterator[str]:
    """Check `k8s-short-name`, a DNS label: 1 to 63 bytes of lower-case letters, digits and dashes."""
    if byte_length(text) > MAX_LABEL:
        yield f"must be no more than {MAX_LABEL} bytes"
    if not _SHORT_NAME.fullmatch(text):
        if _LONG_NAME.fullmatch(text):
            yield "must not contain dots"
        else:
            yield "must consist of lower case letters, digits and '-', and start and end with a letter or digit"


def long_name(text: str) -> Iterator[str]:
    """Check `k8s-long-name`, a DNS subdomain of 1 to 253 bytes. Its parts have no length limit of their own."""
    if byte_length(text) > MAX_LONG_NAME:
        yield f"must be no more than {MAX_LONG_NAME} bytes"
    if not _LONG_NAME.fullmatch(text):
        yield "must be lower case letters, digits, '-' and '.', with a letter or digit at both ends of each part"


def label_key(text: str) -> Iterator[str]:
    """Check `k8s-label-key`: a name of 1 to 63 bytes, optionally prefixed by a long name and a slash."""
    prefix, slash, name = text.rpartition("/")
    if "/" in prefix:
        yield "must be a name, or a DNS subdomain, one '/' and a name"
        return
    if slash:
        yield from _label_key_prefix(prefix)
    yield from _label_key_name(name)


def _label_key_prefix(prefix: str) -> Iterator[str]:
    if not prefix:
        yield "the part before the '/' must not be empty"
        return
    for problem in long_name(prefix):
        yield f"the part before the '/' {problem}"


def _label_key_name(name: str) -> Iterator[str]:
    if not name:
        yield "the name must not be empty"
    elif byte_length(name) > MAX_LABEL:
        yield f"the name must be no more than {MAX_LABEL} bytes"
    if not _LABEL_KEY_NAME.fullmatch(name):
        yield "the name must consist of letters, digits, '-', '_' and '.', and start and end with a letter or digit"


def label_value(text: str) -> Iterator[str]:
    """Check `k8s-label-value`: empty, or in the format of a label key's name part."""
    if byte_length(text) > MAX_LABEL:
        yield f"must be no more than {MAX_LABEL} bytes"
    if text and not _LABEL_KEY_NAME.fullmatch(text):
        yield "must be empty or consist of letters, digits, '-', '_' and '.', and start and end with a letter or digit"


def path_segment(text: str) -> Iterator[str]:
    """Check `k8s-path-segment-name`: a valid segment of a URL path, of any length."""
    if text in (".", ".."):
        yield f"may not be '{text}'"
        return
    for illegal in ("/", "%"):
        if illegal in text:
            yield f"may not contain '{illegal}'"
