"""Runs `berth-server serve`, and appends a line `RUN POD` to a file for each assignment that its cluster accepts.

python -m testkit.e2e.recording_server FILE berth-server serve ...
"""

import runpy
import sys
from pathlib import Path

from berth_server.queue import entry_info

if __name__ == "__main__":
    # A driver that a busy machine delays must not count as frozen, because later entries may pass a frozen one.
    entry_info.DRIVER_RESPONSE_SECONDS = 60.0

    from berth_server.kube.memory.store import EmbeddedStore

    history = Path(sys.argv[1]).open("w", buffering=1, encoding="utf-8")  # noqa: SIM115 - open until the process ends
    patch_status = EmbeddedStore.patch_status

    async def patch_and_record(store, ref, status, *, version):
        written = await patch_status(store, ref, status, version=version)
        if status.get("assignedPod"):
            history.write(f"{ref.name} {status['assignedPod']}\n")
        return written

    EmbeddedStore.patch_status = patch_and_record
    sys.argv = sys.argv[2:]
    runpy.run_path(sys.argv[0], run_name="__main__")
