"""Handles the peculiarities of `kubectl cluster-info dump`: it prints logs, and by default omits most namespaces."""

import re
from dataclasses import replace
from pathlib import PurePath
from typing import Final

from berth.manifests.sources import File

_LOG_START: Final = b"\n==== START logs for "
_LOGS: Final = re.compile(
    # Logs without an end match the rest of the file. Otherwise each further start would search it again.
    rb"^==== START logs for (.*) ====\r?$(?:(?s:.*?)(?P<end>==== END logs for \1 ====\r?$)|(?s:.*))",
    re.MULTILINE,
)
_CLOSING_LINE: Final = re.compile(rb"^Cluster info dumped to .*\s*\Z", re.MULTILINE)
"""The line with which `kubectl cluster-info dump` ends its output."""
_TAIL_BYTES: Final = 1024
"""How much of the end of a file is searched for the closing line."""


def without_logs(file: File) -> File:
    """Remove the container logs that the command prints between its lists, and its closing line."""
    data = file.data
    tail_start = max(len(data) - _TAIL_BYTES, 0)
    if closing_line := _CLOSING_LINE.search(data, tail_start):
        data = data[: closing_line.start()]
    if _LOG_START in data:
        data = _LOGS.sub(_blank_out_logs, data)
    return replace(file, data=data)


def _blank_out_logs(logs: re.Match[bytes]) -> bytes:
    """Replace logs by empty lines, so that errors have the line numbers of the original file."""
    text = logs.group()
    if not logs["end"]:
        return text
    return b"\n" * text.count(b"\n")


def is_partial_cluster_info(paths: list[PurePath]) -> bool:
    """Whether the files are from `kubectl cluster-info dump` for its default namespaces."""
    # The command writes this file for each namespace, by default only for kube-system and the current one.
    namespaces = {path.parent.name for path in paths if path.stem == "replication-controllers"}
    return "kube-system" in namespaces and len(namespaces) <= 2
