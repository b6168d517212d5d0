"""Builds a service from a dump, for `berth replay` and `--cluster dump.json`. It connects to no cluster.

The user may pass a configuration of their own, to see how other profiles would have decided. That is `user_config`
here, which is None if the dump's own configuration applies.

Both uses build an empty service from the dump's header. `restored_parts` then loads the dumped state, and leaves the
service to answer questions. `replay_file` also rewinds that state to each recorded decision, and decides again.

The user's profiles may name custom plugins that the dumped server did not have. The labels and annotations that those
read may be missing from the dump, which gives a warning.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

import msgspec

from berth.manifests.faults import Fault
from berth.manifests.limits import OUT_OF_MEMORY
from berth.manifests.sources import File, files
from berth_server.api.decisions import Result
from berth_server.api.errors import PlacementError
from berth_server.app.components import build_kinds, engines_of, groups_of, reads_in
from berth_server.app.dump_records import RECORDS
from berth_server.app.embedded.hosting import read_config
from berth_server.app.errors import StartError
from berth_server.app.metrics import build_metrics, observe_plugins
from berth_server.app.wiring import Parts
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config, PreemptionConfig
from berth_server.config.settings import Settings
from berth_server.framework.extension_points import CustomPluginError, PluginError
from berth_server.framework.kinds import Kinds
from berth_server.inspection.inspector import Inspector
from berth_server.inspection.replay.dump import Dump, DumpError, read
from berth_server.inspection.replay.replay import Replayed, replay
from berth_server.inspection.replay.restore import load_dump
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.kube.writer import StatusWriter
from berth_server.objects.candidate import POD
from berth_server.objects.clock import StoppedClock
from berth_server.objects.item import Item
from berth_server.objects.timestamps import instant
from berth_server.observability.logging import Log, StdlibLog
from berth_server.placement.context.parts import Dependencies
from berth_server.placement.context.replica import Replica
from berth_server.placement.cycle.other_schedulers import extender_marker
from berth_server.placement.service import PlacementService

_REDACTION_CAVEAT: Final = (
    "Redaction (the dump hides labels, templates, quotas, LimitRanges, PriorityClasses, RuntimeClasses)"
)
"""The caveat of every answer about a manifest, if the dump is redacted."""


def restored_parts(
    file: File, log: Log, note: Callable[[str], None], config: str = "", scheduler_config: str = ""
) -> Parts:
    """Build a service that answers reads as the dumped server did, with a stopped clock. Raises StartError.

    `config` is the path of Berth's configuration file, and `scheduler_config` that of kube-scheduler's. Both may be
    empty. The profiles, the packing and the settings of preemption in `config` replace those of the dump.
    """
    user_config = None
    if config or scheduler_config:
        user_config = read_config(config, note, scheduler_config)

    with _failing_with_start_error(file.name):
        dump = read(file.data, RECORDS)
        header = dump.header
        if user_config is not None and not config:  # the user has passed only kube-scheduler's file
            user_config = _with_dumped_profiles(user_config, dump.config)
        parts = _build_empty_parts(dump, user_config, StoppedClock(header.wall, header.monotonic), log)
        prepared_dump = _prepare_for_new_plugins(dump, parts.service.kinds) if user_config else dump
        load_dump(parts.service, prepared_dump)

    if header.redacted:
        parts.service.reader.manifest_caveats = (_REDACTION_CAVEAT,)
        note("this dump is redacted; for -l and for manifests, take one with `berth dump --no-redact`")
    for warning in _plugin_warnings(dump, parts.service):
        note(warning)
    return parts


async def replay_file(
    source: str, config: str, progress: Callable[[int, int], None], warn: Callable[[str], None]
) -> list[dict[str, Any]]:
    """Replay the decisions of a dump, and return one row for each. Raises StartError."""
    user_config = read_config(config, warn) if config else None
    with _failing_with_start_error(source):
        dump = _read_dump_file(source)
        version_note = dump.version_note()
        if version_note:
            warn(version_note)

        clock = StoppedClock(dump.header.wall, dump.header.monotonic)
        service = _build_empty_parts(dump, user_config, clock, StdlibLog()).service
        for warning in _plugin_warnings(dump, service):
            warn(warning)

        prepared_dump = _prepare_for_new_plugins(dump, service.kinds) if user_config else dump
        replayed_decisions = await replay(service, clock, prepared_dump, progress)
        return [_decision_as_data(replayed) for replayed in replayed_decisions]


def _prepare_for_new_plugins(dump: Dump, kinds: Kinds) -> Dump:
    """Prepare the dump's items for custom plugins that the dumped server did not have.

    The metadata that these plugins read is copied into each item's spec, because items with equal specs are treated as
    interchangeable. That includes the items in the journal, which has the earlier values that a replay goes back to.
    """

    def prepare(value: Any) -> Any:
        if not isinstance(value, Item):
            return value
        return kinds.of(value).decoding.kept.marked(value)

    journal = [(generation, table, key, prepare(replaced)) for generation, table, key, replaced in dump.journal]
    items = [prepare(item) for item in dump.items]
    return replace(dump, items=items, journal=journal)


def _plugin_warnings(dump: Dump, service: PlacementService) -> Iterator[str]:
    """Yield a warning for each custom plugin that reads something that the dump does not have."""
    plugins_for_runtime_pods = _custom_plugins_for_runtime_pods(dump, service)
    dumped_plugins = {plugin.name for profile in dump.header.config.profiles for plugin in profile.plugins}

    for name, reads in reads_in(service.reader.engines):
        reads_annotations = reads.item_annotations or reads.candidate_annotations
        # Redaction keeps the labels of Nodes, and drops those of items and of Runtime Pods.
        reads_hidden_labels = reads.item_labels or (reads.candidate_labels and name in plugins_for_runtime_pods)
        if dump.header.redacted and (reads_annotations or reads_hidden_labels):
            yield f"plugin {name} reads labels or annotations that this dump hides; use `berth dump --no-redact`"
        elif reads_annotations and name not in dumped_plugins:
            yield f"plugin {name} reads annotations, and this dump has only those that its server's plugins read"


def _custom_plugins_for_runtime_pods(dump: Dump, service: PlacementService) -> set[str]:
    """Return the custom plugins that run on the dump's Runtime Pods, which are the candidates with a namespace."""
    item_kinds = {candidate.pool.kind for candidate, _ in dump.candidates if candidate.namespace}
    names: set[str] = set()
    for engines_by_kind in service.reader.engines.values():
        for kind in item_kinds:
            names.update(engines_by_kind[kind].profile.custom)
    return names


def _with_dumped_profiles(user_config: Config, dumped_config: Config) -> Config:
    """Return a configuration from kube-scheduler's file with the dump's profiles and packing added.

    If both have the same profile name or schedulerName, the profile from kube-scheduler's file gets it.
    """
    imported_profiles = user_config.profiles[1:]  # the first one is just Berth's built-in default
    imported_names = {name for profile in imported_profiles for name in profile.scheduler_names}

    profiles_by_name = {}
    for profile in dumped_config.profiles:
        remaining_names = tuple(name for name in profile.scheduler_names if name not in imported_names)
        profiles_by_name[profile.name] = replace(profile, scheduler_names=remaining_names)
    for profile in imported_profiles:
        profiles_by_name[profile.name] = profile
    return replace(user_config, profiles=tuple(profiles_by_name.values()), pods=dumped_config.pods)


def _read_dump_file(source: str) -> Dump:
    file = next(files(source, getattr(sys.stdin, "buffer", None)))
    if isinstance(file, Fault):
        raise StartError(str(file))
    if file.is_member:  # the file was found inside `source`
        raise DumpError("is a folder or an archive; give the file that `berth dump` wrote")
    return read(file.data, RECORDS)


@contextmanager
def _failing_with_start_error(source: str) -> Iterator[None]:
    """Turn every failure to read or restore the dump `source` into a StartError that names the dump."""
    name = "stdin" if source == "-" else source
    try:
        yield
    except OSError as error:
        raise StartError(f"{name}: {error.strerror}") from None
    except MemoryError:
        raise StartError(f"{name}: {OUT_OF_MEMORY}") from None
    except (DumpError, ConfigError, PlacementError, CustomPluginError) as error:
        raise StartError(f"{name}: {error}") from None
    except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError, PluginError) as error:
        # Decoding checks neither the elements of lists nor that records agree, so a bad dump can raise any of these.
        raise StartError(f"{name}: the dump is inconsistent ({error!r}); was it edited?") from error


def _with_user_settings(dumped_config: Config, user_config: Config | None) -> Config:
    """Return the dump's configuration with the user's profiles and packing, and any settings of preemption."""
    if user_config is None:
        return dumped_config
    pods = replace(dumped_config.pods, pack=user_config.pods.pack)
    config = replace(dumped_config, profiles=user_config.profiles, pods=pods)
    if user_config.preemption == PreemptionConfig():
        return config
    return replace(config, preemption=user_config.preemption)


def _build_empty_parts(dump: Dump, user_config: Config | None, clock: StoppedClock, log: Log) -> Parts:
    """Build a service into which a dump can be loaded. It never evicts."""
    header = dump.header
    settings = Settings(cluster="-")  # the defaults for a cluster from files; standard input is not read
    config = _with_user_settings(dump.config, user_config)
    had_extender = extender_marker(POD) in dump.related
    kinds = Kinds(build_kinds(settings, config, had_extender=had_extender), groups_of(settings, config))
    engines = engines_of(config, kinds)
    store = EmbeddedStore(Scheme(kinds.followed, kinds.decoder))
    metrics = build_metrics(None, kinds, engines)
    observe_plugins(engines, metrics, log)

    # `as_of` is set if the dumped server's own clock was stopped.
    frozen_at = header.as_of or header.wall
    dependencies = Dependencies(
        store=store,
        writer=StatusWriter(store, lambda: instant(clock.wall())),
        kinds=kinds,
        engines=engines,
        clock=clock,
        metrics=metrics,
        log=log,
        jitter=lambda: 0.0,
        replica=Replica(header.instance),
        frozen_at=frozen_at,
        preemption=replace(config.preemption, enabled=False),
    )
    service = PlacementService(dependencies)
    inspector = Inspector(service, config, instant(frozen_at), RECORDS)
    origin = f"a dump of {header.instance}"
    return Parts(service, inspector, metrics, registry=None, origin=origin, background={}, is_dump=True)


def _decision_as_data(replayed: Replayed) -> dict[str, Any]:
    """Return one replayed decision as plain data for `berth replay`."""
    decision = replayed.decision
    return {
        "id": decision.id,
        "kind": decision.kind,
        "namespace": decision.namespace,
        "name": decision.name,
        "comparison": replayed.comparison.value,
        "recorded": _result_as_data(decision.result),
        "replayed": None if replayed.result is None else _result_as_data(replayed.result),
    }


def _result_as_data(result: Result) -> dict[str, Any]:
    return {"summary": str(result), **msgspec.json.decode(msgspec.json.encode(result))}
