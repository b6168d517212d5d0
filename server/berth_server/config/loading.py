"""Reads the files of `--config` and `--scheduler-config` into one configuration."""

from dataclasses import replace
from pathlib import Path
from typing import Final

from berth.manifests.limits import problem_of, read_utf8
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config, SchedulerImport
from berth_server.config.file_parser import parse_config
from berth_server.config.scheduler_file import is_scheduler_config, parse_scheduler_config

_WRONG_FLAG: Final = "is a configuration of kube-scheduler: pass it with --scheduler-config, not with --config"


def load_config(path: str | Path | None, scheduler_path: str | Path | None = None) -> Config:
    """Return the configuration; either file is optional. Raises ConfigError. Errors and warnings name their file."""
    text = _read(path) if path else ""
    config = _parse(path, text)
    scheduler_path = scheduler_path or config.settings.get("schedulerConfig")
    # A value that is no path is reported later, when the settings are parsed.
    if not isinstance(scheduler_path, (str, Path)) or not scheduler_path:
        return config
    imported = parse_scheduler_config(_read(scheduler_path), str(scheduler_path))
    # Berth's file is parsed twice: first because it may name kube-scheduler's file, and now to merge the two.
    config = _parse(path or scheduler_path, text, imported)
    return replace(config, warnings=config.warnings + imported.warnings)


def _parse(path: str | Path | None, text: str, imported: SchedulerImport | None = None) -> Config:
    """Parse Berth's own file, and put its path before each error and warning."""
    try:
        config = parse_config(text, imported)
    except ConfigError as error:
        faults = [_WRONG_FLAG] if is_scheduler_config(text) else error.faults
        raise ConfigError([f"{path}: {fault}" for fault in faults]) from None
    return replace(config, warnings=tuple(f"{path}: {warning}" for warning in config.warnings))


def _read(path: str | Path) -> str:
    try:
        return read_utf8(path).decode()
    except UnicodeDecodeError:
        raise ConfigError([f"{path}: is not UTF-8 text"]) from None
    except OSError as error:
        raise ConfigError([f"{path}: {problem_of(error)}"]) from None
