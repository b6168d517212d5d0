"""The server, the SDK and the CLI tolerate unknown fields and enum values."""

import pytest

from berth.embedded import serving
from testkit.cli import Terminal
from testkit.fakes.relay import FUTURE_VALUE, newer
from testkit.paths import QUICKSTART


@pytest.mark.costly
async def test_unknown_fields_change_nothing() -> None:
    """Unknown fields are ignored in both requests and responses."""
    async with serving(str(QUICKSTART)) as target, newer(target, enums=False) as relay:
        for line in ("get runs -o json", "get pending", "score etl-orders", "plan etl-orders --dry-run", "top"):
            direct, relayed = [await Terminal(each)(*line.split(), "-n", "data") for each in (target, relay)]
            assert (relayed.exit_code, relayed.output) == (0, direct.output), line


@pytest.mark.costly
@pytest.mark.parametrize(
    ("cluster", "namespace", "lines"),
    [
        pytest.param(
            "quickstart.yaml",
            "data",
            {
                "reserve etl-orders python-1 -o json": True,
                "get reservations": True,
                "get pending": True,
                "get pending -o yaml": True,
                "watch decisions --once": True,
                "top": True,
                "plan new-operator --no-exit-code": True,
                "why new-operator": False,
                "why aggregate-decade": False,
                "explain etl-orders": False,
                "describe run/etl-orders": False,
                "bind etl-orders python-1": True,
            },
            id="items",
        ),
        pytest.param(
            "groups.yaml",
            "default",
            {"get groups": True, "why group/training-workers": False, "describe group/training-workers": False},
            id="groups",
        ),
    ],
)
async def test_unknown_enum_values_are_shown_as_numbers(cluster: str, namespace: str, lines: dict[str, bool]) -> None:
    """No command fails. Commands marked True print the value, and must show it as a number."""
    async with serving(str(QUICKSTART.with_name(cluster))) as target, newer(target, enums=True) as relay:
        for line, want_number in lines.items():
            result = await Terminal(relay)(*line.split(), "-n", namespace)
            assert result.exit_code == 0, f"{line}: {result.stderr} {result.exception!r}"
            assert not want_number or f" {FUTURE_VALUE}" in result.stdout, line
