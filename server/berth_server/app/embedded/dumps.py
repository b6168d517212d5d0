"""Builds a service from a dump, for `berth replay` and `--cluster dump.json`. It connects to no cluster.

The user may pass a configuration of their own, called `given` here, to see how other profiles would have decided.
`given` is None if the dump's own configuration applies.
"""

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

import msgspec

from berth.manifests.faults import Fault
from berth.manifests.limits import OUT_OF_MEMORY
from berth.manifests.sources import File, files
from berth_server.api.decisions import Result
from berth_server.api.errors import PlacementError
from berth_server.app.dump_records import RECORDS
from berth_server.app.plugins import observe_plugins, reads_in
from berth_server.app.wiring import Parts, StartError, engines_of, groups_of, kinds_of, metrics_of
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config, ProfileConfig
from berth_server.config.kinds import PodsConfig
from berth_server.config.loading import load_config
from berth_server.config.preemption import PreemptionConfig
from berth_server.config.settings import Settings
from berth_server.framework.contracts import CustomPluginError, PluginError
from berth_server.framework.kinds import Kinds
from berth_server.inspection.inspector import Inspector
from berth_server.inspection.replay.dump import Dump, DumpError, Header, read
from berth_server.inspection.replay.replay import Replayed, replay
from berth_server.inspection.replay.restore import Restored
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.kube.writer import StatusWriter
from berth_server.objects.clock import StoppedClock
from berth_server.objects.item import Item
from berth_server.objects.timestamps import instant
from berth_server.observability.host_log import StdlibLog
from berth_server.observability.logging import Log
from berth_server.placement.context.parts import Dependencies
from berth_server.placement.context.replica import Replica
from berth_server.placement.service import PlacementService

_REDACTED: Final = "Redaction (the dump hides labels, templates, quotas, LimitRanges, PriorityClasses, RuntimeClasses)"


def restored_parts(
    file: File, log: Log, note: Callable[[str], None], config: str = "", scheduler_config: str = ""
) -> Parts:
    """Build a service that answers reads as the dumped server did, with a stopped clock. Raises StartError.

    The profiles and the settings of preemption in the file `config`, if any, replace those of the dump.
    """
    given = read_config(config, note, scheduler_config) if config or scheduler_config else None
    with _reading(file.name):
        dump = read(file.data, RECORDS)
        header = dump.header
        if given is not None and not config:
            # With only kube-scheduler's file, keep the dump's profiles. `given.profiles[0]` is just the built-in
            # default.
            given = replace(given, profiles=_overlaid(header.config.profiles, given.profiles[1:]))
        parts = _parts(header, given, StoppedClock(header.wall, header.monotonic), log)
        # Creating a `Restored` loads the dump's state into the service.
        Restored(parts.service, _marked(dump, parts.service.kinds) if given else dump)
    if header.redacted:
        # Every answer about a manifest gets this caveat.
        parts.service.reader.manifest_caveats = (_REDACTED,)
        note("this dump is redacted; for -l and for manifests, take one with `berth dump --no-redact`")
    for line in _plugin_notes(dump, parts.service):
        note(line)
    return parts


async def replay_file(
    source: str, config: str, progress: Callable[[int, int], None], warn: Callable[[str], None]
) -> list[dict[str, Any]]:
    """Replay the decisions of a dump, and return one row for each. Raises StartError."""
    given = read_config(config, warn) if config else None
    with _reading(source):
        dump = _load(source)
        if note := dump.version_note():
            warn(note)
        header = dump.header
        clock = StoppedClock(header.wall, header.monotonic)
        service = _parts(header, given, clock, StdlibLog()).service
        for note in _plugin_notes(dump, service):
            warn(note)
        dump = _marked(dump, service.kinds) if given else dump
        return [_row(replayed) for replayed in await replay(service, clock, dump, progress)]


def _marked(dump: Dump, kinds: Kinds) -> Dump:
    """Prepare the dump's items for custom plugins that the dumped server did not have.

    The metadata that these plugins read is copied into each item's spec, also for the items in the journal.
    """

    def marked(value: Any) -> Any:
        return kinds.of(value).decoding.kept.marked(value) if isinstance(value, Item) else value

    journal = [(generation, table, key, marked(replaced)) for generation, table, key, replaced in dump.journal]
    return replace(dump, items=[marked(item) for item in dump.items], journal=journal)


def _plugin_notes(dump: Dump, service: PlacementService) -> Iterator[str]:
    """Yield a warning for each custom plugin that reads something that the dump does not have."""
    header = dump.header
    # Redaction keeps the labels of Nodes, and drops those of Runtime Pods: the candidates that have a namespace.
    unlabelled_kinds = {candidate.pool.kind for candidate, _ in dump.candidates if candidate.namespace}
    plugins_without_labels = {
        name
        for engines_by_kind in service.reader.engines.values()
        for kind in unlabelled_kinds
        for name in engines_by_kind[kind].profile.custom
    }
    dumped = [plugin for profile in header.config.profiles for plugin in profile.plugins]
    for name, reads in reads_in(service.reader.engines):
        annotations = reads.item_annotations or reads.candidate_annotations
        reads_hidden_labels = reads.item_labels or (reads.candidate_labels and name in plugins_without_labels)
        if header.redacted and (annotations or reads_hidden_labels):
            yield f"plugin {name} reads labels or annotations that this dump hides; use `berth dump --no-redact`"
        elif annotations and all(plugin.name != name for plugin in dumped):
            yield f"plugin {name} reads annotations, and this dump has only those that its server's plugins read"


def read_config(path: str, warn: Callable[[str], None], scheduler_path: str = "") -> Config:
    """Return the defaults with the profiles, preemption and routing of the given files. Raises StartError."""
    try:
        config = load_config(path, scheduler_path)
    except ConfigError as error:
        raise StartError(str(error)) from None
    for warning in config.warnings:
        warn(warning)
    pods = config.pods if config.pods.routing.enabled else PodsConfig()
    return Config(config.profiles, pods=pods, preemption=config.preemption)


def _overlaid(dumped: Sequence[ProfileConfig], imported: Sequence[ProfileConfig]) -> tuple[ProfileConfig, ...]:
    """Return the profiles of a dump together with those imported from kube-scheduler's file.

    If both have the same profile name or schedulerName, the imported profile gets it.
    """
    taken = {name for profile in imported for name in profile.scheduler_names}
    kept = (
        replace(profile, scheduler_names=tuple(name for name in profile.scheduler_names if name not in taken))
        for profile in dumped
    )
    return tuple({profile.name: profile for profile in (*kept, *imported)}.values())


def _load(source: str) -> Dump:
    file = next(files(source, getattr(sys.stdin, "buffer", None)))
    if isinstance(file, Fault):
        raise StartError(str(file))
    if file.is_member:  # the file was found inside `source`
        raise DumpError("is a folder or an archive; give the file that `berth dump` wrote")
    return read(file.data, RECORDS)


@contextmanager
def _reading(source: str) -> Iterator[None]:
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
    except (AttributeError, LookupError, TypeError, ValueError, PluginError) as error:
        # Decoding checks neither field types nor consistency between records, so a bad dump can raise any of these.
        raise StartError(f"{name}: the dump is inconsistent ({error!r}); was it edited?") from error


def _parts(header: Header, given: Config | None, clock: StoppedClock, log: Log) -> Parts:
    """Build an empty service with the dump's configuration, and the profiles and preemption of `given`."""
    settings = Settings(cluster="-")  # the defaults for a cluster from files; standard input is not read
    config = header.config
    if given is not None:
        # If the user's file leaves preemption at its defaults, the dump's settings stay.
        preemption = config.preemption if given.preemption == PreemptionConfig() else given.preemption
        config = replace(config, profiles=given.profiles, preemption=preemption)
    kinds = Kinds(kinds_of(settings, config), groups_of(settings, config))
    engines = engines_of(config, kinds)
    store = EmbeddedStore(Scheme(kinds.followed, kinds.decoder))
    metrics = metrics_of(None, kinds, engines)
    observe_plugins(engines, metrics, log)
    surroundings = Dependencies(
        store=store,
        writer=StatusWriter(store, lambda: instant(clock.wall())),
        kinds=kinds,
        engines=engines,
        clock=clock,
        metrics=metrics,
        log=log,
        jitter=lambda: 0.0,
        replica=Replica(header.instance),
        # `as_of` is set if the dumped server's own clock was stopped.
        frozen_at=header.as_of or header.wall,
        preemption=replace(config.preemption, enabled=False),
    )
    service = PlacementService(surroundings)
    inspector = Inspector(service, config, instant(header.as_of or header.wall), RECORDS)
    return Parts(service, inspector, metrics, registry=None, origin=f"a dump of {header.instance}", background={})


def _row(replayed: Replayed) -> dict[str, Any]:
    """Return one replayed decision as plain data for `berth replay`."""
    decision = replayed.decision
    return {
        "id": decision.id,
        "kind": decision.kind,
        "namespace": decision.namespace,
        "name": decision.name,
        "comparison": replayed.comparison.value,
        "recorded": _result(decision.result),
        "replayed": None if replayed.result is None else _result(replayed.result),
    }


def _result(result: Result) -> dict[str, Any]:
    return {"summary": str(result), **msgspec.json.decode(msgspec.json.encode(result))}
