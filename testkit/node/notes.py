"""Connects to a release on the test node as Helm's notes tell a user to."""

import re
from typing import Final

from testkit.node.commands import sh, until_prints

BERTH: Final = (
    "BERTH_SERVER=localhost:50051 BERTH_CA_FILE=~/berth-ca.crt BERTH_TOKEN_FILE=~/berth-token berth"  # as in the notes
)


async def follow_the_notes(namespace: str = "berth") -> str:
    """Run the commands in Helm's notes, replacing any earlier port-forward, and return their output."""
    notes = await sh(f"helm get notes berth -n {namespace}")
    lines = re.findall(r"^  (.+)$", notes, re.MULTILINE)
    # kruntimes does not run here, so there is no old scheduler to stop.
    commands = "\n".join(line for line in lines if "deployment kruntimes-scheduler" not in line)
    forward, calls = commands.split(" &\n")
    await forward_port(forward)
    return await until_prints(f"cd ~\n{calls}", "leader)")


async def forward_port(command: str) -> None:
    """Keep a `kubectl port-forward` running, in place of the last one."""
    await sh("kill -KILL $(cat ~/forward.pid) || true; rm -f ~/forward.log")
    await sh(f"{command} &> ~/forward.log & echo $! > ~/forward.pid")
    await until_prints("cat ~/forward.log", "Forwarding from")
