"""What `explain`, `filter` and `score` share: they answer about one Pod or Run, given by name or as a manifest.

A verb builds a `OneItem` from its arguments, and passes its own call and its own printing to `ask`. A name without a
kind, such as `web-1`, means the Run of that name, or else the Pod. Only the server knows which exists, so `ask` tries
both.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypeVar

import click

from berth.cli.arguments import inputs
from berth.cli.arguments.lookup import try_each_kind
from berth.cli.arguments.manifests import name_of, subjects_of
from berth.cli.arguments.options import ANY_KIND
from berth.cli.connection.session import Session
from berth.cli.failures import CliError
from berth.cli.output.printing import print_line, to_json_dict
from berth.cli.output.table import abridged_list

if TYPE_CHECKING:
    from berth.application import Application
    from berth.client import Client
    from berth.v1.inspection_service_pb2 import ExplainResponse
    from berth.v1.placement_service_pb2 import FilterResponse, ScoreResponse
    from berth.v1.resources_pb2 import Item, Verdict

T = TypeVar("T", bound="ExplainResponse | FilterResponse | ScoreResponse")


@dataclass(frozen=True, slots=True)
class OneItem:
    """The item that a command asks about."""

    session: Session
    item_or_bare_name: "Item | str"
    application: "Application"
    """The manifests of -f. Empty if the item was named."""

    @classmethod
    def of(cls, session: Session, named: tuple[str, str] | None, files: Sequence[str], kinds_file: str) -> "OneItem":
        """Take the named item, or one Pod or Run of the only workload in the files. Raises UsageError and CliError."""
        if bool(named) == bool(files):  # both, or neither
            raise click.UsageError("name one item, or give its manifest with -f")
        application = inputs.read_manifests(session, files, kinds_file)

        if named is None:
            item = _only_item(application, ", ".join(files))
        else:
            kind, name = named
            item = session.item_ref(kind, name)
            if kind == ANY_KIND:
                return cls(session, name, application)

        # The scope tells `--cluster kubernetes` what it must read.
        return cls(session.with_scope(*subjects_of(item)), item, application)

    def ask(
        self,
        call: "Callable[[Client, Item], Awaitable[T]]",
        show: Callable[[T], None],
        profile: str,
        *,
        exit_code: bool,
        strict: bool,
    ) -> None:
        """Make the call, show its answer, and exit with the code of its verdict.

        Without a kind, `call` gets the Run and, if there is none, runs again for the Pod.
        """
        from berth.cli.wording.verdicts import verdict_of_item  # noqa: PLC0415 - imports gRPC

        async def get_answer_and_verdict(client: "Client") -> "tuple[Item, T, Verdict]":
            item, answer = await self._make_call(client, call)
            await self._note_if_running(client, item, profile)
            # The verdict on a member of a group takes a plan of the whole group, which only --exit-code needs.
            if not exit_code:
                return item, answer, answer.verdict
            return item, answer, await verdict_of_item(client, item, answer, profile)

        item, answer, verdict = self.session.call(get_answer_and_verdict)
        show(answer)
        inputs.warn_of_invalid_fields(self.application, [verdict])
        inputs.warn_of_refusal(name_of(item), verdict)
        inputs.exit_if_flags_ask(verdict, to_json_dict(answer), self.application, exit_code=exit_code, strict=strict)

    async def _note_if_running(self, client: "Client", item: "Item", profile: str) -> None:
        """Say so if the manifest's workload has Pods already, because the answer is about a Pod beside those."""
        from berth.cli.simulate.scenario import Scenario  # noqa: PLC0415 - imports gRPC

        if await Scenario(self.session, self.application).runs_already(client, profile):
            note = f"{name_of(item)} runs already, and this is about one more Pod; `berth simulate` forecasts an update"
            print_line(f"note: {note}", err=True)

    async def _make_call(self, client: "Client", call: "Callable[[Client, Item], Awaitable[T]]") -> "tuple[Item, T]":
        """Return the item that was found, and the answer about it."""
        from berth.errors import InvalidArgumentError  # noqa: PLC0415 - imports gRPC

        subject = self.item_or_bare_name
        try:
            if isinstance(subject, str):
                return await self._call_for_run_or_pod(client, call, subject)
            return subject, await call(client, subject)
        except InvalidArgumentError as error:
            if not self.application.entries:
                raise  # the item was named, so there is no file to point at
            raise inputs.with_file_and_line(self.application, error) from None

    async def _call_for_run_or_pod(
        self, client: "Client", call: "Callable[[Client, Item], Awaitable[T]]", name: str
    ) -> "tuple[Item, T]":
        async def call_for_kind(kind: str) -> "tuple[Item, T]":
            item = self.session.item_ref(kind, name)
            return item, await call(client, item)

        return await try_each_kind(client, self.session, name, ("Run", "Pod"), call_for_kind)


def _only_item(application: "Application", files: str) -> "Item":
    from berth.items import manifest  # noqa: PLC0415 - imports protobuf

    instead = "or use `berth why` or `berth simulate`"
    if len(application.entries) > 1:
        raise CliError(f"{files}: has {len(application.entries)} objects to place; give one, {instead}")
    if application.applied:
        # An answer that ignored these objects, such as claims, would be wrong. Only Simulate applies them.
        kinds = abridged_list(sorted({entry.manifest["kind"] for entry in application.applied}), 100)
        raise CliError(f"{files}: has objects that affect the placement ({kinds}); create them first, {instead}")
    return manifest(application.entries[0].manifest)
