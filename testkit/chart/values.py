"""Reads the server's configuration from files of the chart's values, without Helm."""

import json
from functools import reduce
from pathlib import Path

import yaml

from berth_server.config.file import Config
from berth_server.config.loading import parse_config
from berth_server.kube.memory.edits import merge_patch


def config_of(*files: Path) -> Config:
    """Merge the files in order, as Helm does."""
    values = reduce(merge_patch, (yaml.safe_load(file.read_text()) for file in files), {})
    sections = {name: values[name] for name in ("kinds", "preemption") if name in values}
    return parse_config(json.dumps(merge_patch(sections, values.get("config", {}))))
