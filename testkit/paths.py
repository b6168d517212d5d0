"""Paths in the checkout that many tests read."""

from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[1]
QUICKSTART = ROOT / "examples" / "quickstart.yaml"
