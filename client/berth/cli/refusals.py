"""Asks whether the API server would refuse the Pods of some manifests. Only Simulate evaluates quotas."""

from typing import Final

import click

from berth.application import Application
from berth.cli.failures import CliError
from berth.cli.scenario import Scenario
from berth.cli.session import Session
from berth.cli.table import printable
from berth.client import Client
from berth.errors import BerthError

_REFUSED: Final = ("Forbidden", "ExceededQuota")


async def refusals(client: Client, session: Session, application: Application, profile: str) -> list[str]:
    """Return a message for each workload that would be refused."""
    try:
        verdict = await Scenario(session, application, warns=False).ask(client, profile)
    except (BerthError, CliError):
        # The caller may lack the right to simulate, and Simulate takes no assigned Pods. Keep the first answer then.
        return []
    return [f"{each.title}: {each.message}" for each in verdict.results() if each.reason in _REFUSED]


async def warn_of_refusals(client: Client, session: Session, application: Application, profile: str) -> bool:
    """Print the refusals as warnings, and return whether there are any."""
    found = await refusals(client, session, application, profile)
    for each in found:
        click.echo(printable(f"warning: {each}"), err=True)
    return bool(found)
