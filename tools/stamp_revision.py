"""A build hook of hatchling: stores the commit in the wheel and in the source archive."""

import runpy
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class StampRevision(BuildHookInterface):  # type: ignore[type-arg]
    """Leaves the tree unchanged. An editable installation gets no stamp, because its commit changes."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the stamp, unless the tree has one, as an unpacked source archive does."""
        module = runpy.run_path(f"{self.root}/client/berth/revision.py")
        if version == "editable" or module["STAMP"].exists():
            return
        self._folder = TemporaryDirectory()  # it is removed with this object
        stamp = Path(self._folder.name, module["STAMP"].name)
        stamp.write_text(module["revision"](), encoding="ascii")
        package = "berth" if self.target_name == "wheel" else "client/berth"
        build_data["force_include"][str(stamp)] = f"{package}/{stamp.name}"
