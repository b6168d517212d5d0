"""Prints how Berth's forecasts compare with the real outcomes.

    python -m testkit.cluster.forecasts SEED CASES FOLDER [helm [OTHER_BERTH]]

The real outcomes are kept in the folder, so a second run only asks Berth again. With `helm`, the real Helm upgrades
generated charts beside Kueue, which `make agree NAME=gate` builds. The gate needs the cluster, so its answers stay too.
OTHER_BERTH is the path of the `berth` of another version, which then answers the same cases.
"""

import asyncio
import sys
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec

from testkit.cluster.binaries import require
from testkit.cluster.forecasts import helm
from testkit.cluster.forecasts.answers import COMPLETES, DEPENDS, STUCK, ask, forecast_of
from testkit.cluster.forecasts.charts import draw_chart
from testkit.cluster.forecasts.judge import Case, judge
from testkit.cluster.forecasts.worlds import draw

_AT_ONCE: Final = 125
_CHARTS_AT_ONCE: Final = 30


def _recorded(seed: int, numbers: range, folder: Path) -> list[Case]:
    path = folder / f"{seed}-{numbers.start}-{numbers.stop}.json"
    if not path.exists():
        with TemporaryDirectory() as scratch:
            cases = asyncio.run(judge(require(), Path(scratch), [draw(seed, number) for number in numbers]))
        path.write_bytes(msgspec.json.encode(cases))
    return msgspec.json.decode(path.read_bytes(), type=list[Case])


def main(seed: int, count: int, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    table = Counter[tuple[str, str]]()
    for first in range(0, count, _AT_ONCE):
        for case in _recorded(seed, range(first, min(first + _AT_ONCE, count)), folder):
            real, forecast = COMPLETES if case.completes else STUCK, forecast_of(asyncio.run(ask(case)))
            table[real, forecast] += 1
            if forecast not in (real, DEPENDS):
                print(f"{case.world.name}: really {real}, but Berth says {forecast}", flush=True)
    for real in (COMPLETES, STUCK):
        print(f"really {real}:", ", ".join(f"{table[real, said]} {said}" for said in (COMPLETES, DEPENDS, STUCK)))


def main_of_helm(seed: int, count: int, folder: Path, other_berth: Path | None = None) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    cases: list[helm.GateCase] = []
    prefix = "helm-compared" if other_berth else "helm"
    for first in range(0, count, _CHARTS_AT_ONCE):
        charts = [draw_chart(seed, number) for number in range(first, min(first + _CHARTS_AT_ONCE, count))]
        path = folder / f"{prefix}-{seed}-{first}-{first + len(charts)}.json"
        if not path.exists():
            with TemporaryDirectory() as scratch:
                judged = asyncio.run(helm.judge_gate(require(), Path(scratch), charts, other_berth, with_kueue=True))
            path.write_bytes(msgspec.json.encode(judged))
        for case in msgspec.json.decode(path.read_bytes(), type=list[helm.GateCase]):
            cases.append(case)
            if case.exit_code != (0 if case.outcome == helm.HARMLESS else 3):
                name = f"{case.chart.world.name} {case.chart.traits}"
                print(f"{name}: really {case.outcome}, but exit code {case.exit_code}\n{case.answer}", flush=True)
    _print_exit_codes([(case.outcome, case.exit_code) for case in cases])
    if other_berth:
        print(f"with {other_berth}:")
        _print_exit_codes([(case.outcome, case.other_exit_code) for case in cases])
        passed = [case for case in cases if case.outcome == helm.HARMLESS and case.other_exit_code == 0]
        print(
            "harmless, and passed only by that version:", [case.chart.world.name for case in passed if case.exit_code]
        )


def _print_exit_codes(results: list[tuple[str, int]]) -> None:
    for outcome in (helm.HARMLESS, helm.STUCK, helm.REFUSED):
        codes = Counter(code for real, code in results if real == outcome)
        print(f"really {outcome}:", ", ".join(f"{codes[code]} with exit code {code}" for code in sorted(codes)))


if __name__ == "__main__":
    arguments = int(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3])
    if sys.argv[4:5] == ["helm"]:
        main_of_helm(*arguments, Path(sys.argv[5]).resolve(strict=True) if sys.argv[5:] else None)
    else:
        main(*arguments)
