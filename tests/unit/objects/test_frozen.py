"""`Frozen` records behave as the frozen dataclasses that they stand in for."""

import pkgutil
from dataclasses import Field, dataclass, field, fields, replace
from importlib import import_module
from pprint import pformat

import msgspec
import pytest

import berth_server
from berth_server.objects.frozen import Frozen, Mutable


def _no_tags():
    return ()


class Ours(Frozen):
    name: str
    count: int = 1
    tags: tuple[str, ...] = msgspec.field(default_factory=_no_tags)


@dataclass(frozen=True, slots=True)
class Theirs:
    name: str
    count: int = 1
    tags: tuple[str, ...] = field(default_factory=_no_tags)


@pytest.mark.parametrize(
    "observe",
    [
        pytest.param(lambda cls: hash(cls("a")), id="hash"),
        pytest.param(lambda cls: repr(cls("a")).removeprefix(cls.__name__), id="repr"),
        pytest.param(lambda cls: [cls("a") == other for other in (cls("a"), cls("b"), ("a", 1, ()))], id="equality"),
        pytest.param(lambda cls: replace(cls("a", tags=("x",)), count=2) == cls("a", 2, ("x",)), id="replace"),
        pytest.param(lambda cls: [(f.name, f.type, f.default, f.default_factory) for f in fields(cls)], id="fields"),
    ],
)
def test_a_record_behaves_as_a_dataclass(observe):
    assert observe(Ours) == observe(Theirs)


def test_a_record_cannot_be_changed():
    with pytest.raises(AttributeError):
        Ours("a").count = 2


@pytest.mark.parametrize("base", [Frozen, Mutable])
def test_a_long_record_can_be_pretty_printed(base):
    """This is how pytest shows the difference in a failed assertion."""

    class Long(base):
        name: str

    record = Long("a" * 100)
    assert pformat(record) == repr(record)


def _descendants(base):
    for cls in base.__subclasses__():
        yield cls
        yield from _descendants(cls)


@pytest.mark.costly
def test_every_record_has_fields_that_replace_can_read():
    """An annotation must resolve, and a struct would take a `dataclasses.field` for the default value itself."""
    for module in pkgutil.walk_packages(berth_server.__path__, "berth_server."):
        import_module(module.name)
    records = [*_descendants(Frozen), *_descendants(Mutable)]
    assert len(records) > 100
    for cls in records:
        assert tuple(each.name for each in fields(cls)) == cls.__struct_fields__
        assert not any(isinstance(default, Field) for default in cls.__struct_defaults__), cls
