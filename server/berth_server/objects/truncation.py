"""Shortens a text to the number of bytes that the API server or gRPC accepts."""


def truncate(text: str, max_bytes: int, ending: str = "") -> str:
    """Return at most `max_bytes` of UTF-8. A text that was cut ends with `ending`, such as "..."."""
    data = text.encode(errors="replace")
    if len(data) <= max_bytes:
        return data.decode()
    kept = data[: max_bytes - len(ending.encode())]
    return kept.decode(errors="ignore") + ending  # the cut may have split a character


def truncate_middle(text: str, max_bytes: int) -> str:
    """Return at most `max_bytes` of UTF-8: the start and the end of the text, with "..." in place of what was cut."""
    data = text.encode(errors="replace")
    if len(data) <= max_bytes:
        return data.decode()
    half = max_bytes // 2
    return truncate(text, half, "...") + data[-half:].decode(errors="ignore")
