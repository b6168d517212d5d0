"""The released commits, oldest first. The snapshots hold all that they offered, and tests/compat runs their SDKs."""

RELEASES = (
    "b25db46",
    "34482939",
    "0ca53d41",
    "0f26a100",
    "796af363",
    "12cef179",
    "a6e71e3b",
    "7cd2305f",
    "034ae8d3",
    "472ea432",
    "24c0d3a7",
    "5b387a36",
)
