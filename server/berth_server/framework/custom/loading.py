"""Finds the custom plugins that a profile names, imports them, and validates their declarations and arguments.

A plugin is a dataclass that an installed package registers as a Python entry point. The fields of the dataclass are the
plugin's arguments: the field `max_load` is `maxLoad` in the config file.

Nothing is imported unless a profile names it. Every mistake is a ProfileError that starts with its path in the config
file.
"""

import dataclasses
import inspect
import re
from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, get_type_hints

import msgspec

from berth import plugins
from berth.manifests.spelling import suggest
from berth_server.config.file import PLUGIN_GROUP, PluginConfig
from berth_server.framework.custom.adapters import Adapter, create_adapter
from berth_server.framework.custom.calls import problem_of
from berth_server.framework.enabled_plugins import ProfileError
from berth_server.objects.installed import entry_points

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

MAX_REASONS: Final = 16
_KINDS: Final = ("Pod", "Run")
_CAMEL_CASE_WORD: Final = re.compile(r"[A-Z][A-Za-z0-9]{0,62}")
_ROLES: Final = (plugins.Filter, plugins.Score, plugins.ArrayFilter, plugins.ArrayScore, plugins.QueueSort)


def load(choices: Iterable[PluginConfig], built_in: Collection[str]) -> list[Adapter]:
    """Return the enabled custom plugins among `choices`, in their order. `built_in` are the other plugins' names."""
    custom_choices = [choice for choice in choices if choice.name not in built_in]
    if not custom_choices:
        return []

    installed = entry_points(group=PLUGIN_GROUP)
    adapters = []
    for choice in custom_choices:
        entry_point = _find_entry_point(choice, installed, built_in)
        if choice.enabled:
            plugin_class = _import_class(choice, entry_point)
            adapters.append(_create_plugin(choice, plugin_class))
    return adapters


def _find_entry_point(
    choice: PluginConfig, installed: Collection["EntryPoint"], built_in: Collection[str]
) -> "EntryPoint":
    """Return the entry point of the chosen plugin. Raises ProfileError unless exactly one class has that name."""
    matches = [point for point in installed if point.name == choice.name]
    if not matches:
        installed_names = sorted({point.name for point in installed})
        hint = suggest(choice.name, [*built_in, *installed_names], "known plugins:")
        raise ProfileError(
            f"{choice.path}: unknown plugin {choice.name!r}; {hint} "
            f"(to add a plugin, install the package that has it in the entry-point group {PLUGIN_GROUP})"
        )

    classes = sorted({point.value for point in matches})  # each as `module:Class`
    if len(classes) > 1:
        listed = ", ".join(classes)
        raise ProfileError(f"{choice.path}: several packages have this plugin ({listed}); keep only one")
    return matches[0]


def _import_class(choice: PluginConfig, point: "EntryPoint") -> Any:
    """Import and return the plugin's class. Raises ProfileError if that fails or the class is no valid plugin."""
    try:
        cls = point.load()
    except (Exception, SystemExit) as error:
        raise ProfileError(f"{choice.path}: cannot import {point.value}: {problem_of(error)}") from error
    if not (isinstance(cls, type) and issubclass(cls, _ROLES)):
        bases = ", ".join(role.__name__ for role in _ROLES)
        raise ProfileError(f"{choice.path}: {point.value} must be a class that derives from one of {bases}")
    problem = _methods_problem(cls) or _declarations_problem(cls)
    if problem:
        raise ProfileError(f"{choice.path}: {point.value} {problem}")
    return cls


def _methods_problem(cls: Any) -> str | None:
    """Return what is wrong with a class's bases or methods, as the rest of a sentence that begins with its name."""
    if inspect.isabstract(cls):
        return f"must define {', '.join(sorted(cls.__abstractmethods__))}"
    for simple, array in ((plugins.Filter, plugins.ArrayFilter), (plugins.Score, plugins.ArrayScore)):
        if issubclass(cls, simple) and issubclass(cls, array):
            return f"must derive from either {simple.__name__} or {array.__name__}"
    for name in ("filter", "score", "sort_key"):
        if inspect.iscoroutinefunction(getattr(cls, name, None)):
            return f"must not define {name} as async: a plugin does no I/O"
    return None


def _declarations_problem(cls: Any) -> str | None:
    """Like `_methods_problem`, for the class attributes `kinds`, `reads` and `reasons`."""
    field_names = {field.name for field in dataclasses.fields(cls)}
    annotated_declarations = field_names & {"kinds", "reads", "reasons"}
    if annotated_declarations:
        return f"must not annotate {min(annotated_declarations)}, because that makes it an argument"

    if not _is_list_of_strings(cls.kinds) or not set(cls.kinds).issubset(_KINDS):
        return f"must set kinds to a list of {' or '.join(_KINDS)} or both"

    if not issubclass(cls, plugins.Filter | plugins.ArrayFilter):
        return None  # only a filter has reasons
    if not _are_distinct_camel_case_words(cls.reasons):
        return 'must set reasons to a list of distinct CamelCase words, such as ["UnderMaintenance"]'
    if len(cls.reasons) > MAX_REASONS:
        return f"has {len(cls.reasons)} reasons; the limit is {MAX_REASONS}"
    return None


def _are_distinct_camel_case_words(words: Any) -> bool:
    if not _is_list_of_strings(words):
        return False
    are_camel_case = all(_CAMEL_CASE_WORD.fullmatch(word) for word in words)
    return are_camel_case and len(set(words)) == len(words)


def _is_list_of_strings(value: object) -> bool:
    """Whether the value is a non-empty list or tuple of strings."""
    return isinstance(value, list | tuple) and bool(value) and all(isinstance(element, str) for element in value)


def _create_plugin(choice: PluginConfig, cls: Any) -> Adapter:
    """Create the plugin with the profile's arguments, and return its adapter. Raises ProfileError."""
    try:
        plugin = cls(**_convert_arguments(choice, cls))
        reads = plugin.reads  # the values that the plugin declares to read; a property may raise
    except ProfileError:
        raise
    except ValueError as error:
        # A ValueError is how a plugin rejects its arguments.
        problem = problem_of(error).removeprefix("ValueError: ")
        raise ProfileError(f"{choice.path}.arguments: {problem}") from None
    except (Exception, SystemExit) as error:
        raise ProfileError(f"{choice.path}: cannot create the plugin: {problem_of(error)}") from error

    if not isinstance(reads, plugins.Reads):
        raise ProfileError(f"{choice.path}: {cls.__name__}.reads must be a Reads, or a property that returns one")
    arguments = {key: getattr(plugin, field.name) for key, field in _fields_by_config_key(cls).items()}
    return create_adapter(choice.name, plugin, reads, arguments)


def _convert_arguments(choice: PluginConfig, cls: Any) -> dict[str, object]:
    """Return the profile's arguments by field name, converted to the fields' types."""
    fields = _fields_by_config_key(cls)
    types = get_type_hints(cls)
    arguments = {}
    for key, value in choice.arguments.items():
        path = choice.path_of(key)
        if key not in fields:
            hint = suggest(key, fields, "known arguments:")
            raise ProfileError(f"{path}: unknown argument of {choice.name}; {hint}")
        field_name = fields[key].name
        try:
            arguments[field_name] = msgspec.convert(value, types[field_name])
        except msgspec.ValidationError as error:
            raise ProfileError(f"{path}: {error}") from None

    for key, field in fields.items():
        is_required = field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
        if is_required and field.name not in arguments:
            raise ProfileError(f"{choice.path}.arguments.{key}: is required")
    return arguments


def _fields_by_config_key(cls: Any) -> Mapping[str, dataclasses.Field[Any]]:
    """Return the arguments by their names in the config file, which are in camelCase like all its keys."""
    return {_camel_case(field.name): field for field in dataclasses.fields(cls) if field.init}


def _camel_case(name: str) -> str:
    """Turn `max_load` into `maxLoad`. A leading underscore stays."""
    return re.sub(r"(?<=[^_])_(.)", lambda match: match[1].upper(), name)
