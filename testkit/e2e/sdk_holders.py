"""One life of a hold in each SDK, behind one interface.

A holder reserves, says "held", and goes on at the command "bind" or "release". Its last line is the result.
"""

import asyncio
import math
import signal
from contextlib import suppress
from dataclasses import asdict, dataclass

import berth
from berth.channel import NAME_OVERRIDE


@dataclass(frozen=True)
class Flags:
    """The flags of go/internal/holder, which describes them. Durations are in seconds."""

    server: str
    pod: str
    group: bool = False
    score: bool = False
    transfer: str = ""
    wait: float = 0
    term: float = 0
    profile: str = ""
    abandon: bool = False
    timeout: float = 0
    ca: str = ""
    name: str = ""
    token: str = ""


class Holder:
    """`notices` has the subject and reason of each notice that the callback has got."""

    def __init__(self):
        self.lines = []
        self.notices = []
        self.message = ""

    def start(self, flags):
        self._command = asyncio.Future()
        self.task = asyncio.create_task(self._run(flags))

    def tell(self, command):
        self._command.set_result(command)

    async def stop(self):
        self.task.cancel()
        with suppress(asyncio.CancelledError):
            await self.task


class GoHolder(Holder):
    def __init__(self, program):
        super().__init__()
        self._program = program
        self.log = ""

    async def _run(self, flags):
        given = {name: value for name, value in asdict(flags).items() if value}
        words = [f"-{name}={value}{'' if isinstance(value, str | bool) else 's'}" for name, value in given.items()]
        pipes = dict.fromkeys(("stdin", "stdout"), asyncio.subprocess.PIPE)
        self._process = process = await asyncio.create_subprocess_exec(self._program, *words, **pipes)
        self._command.add_done_callback(lambda command: process.stdin.write(f"{command.result()}\n".encode()))
        try:
            async for line in process.stdout:
                self._read(line.decode().strip())
        except asyncio.CancelledError:
            process.kill()
            raise
        finally:
            await process.communicate()
            process.stdin.close()

    def _read(self, line):
        label, _, text = line.partition(": ")
        if label == "notice":
            self.notices.append(text.strip())
        elif label == "message":
            self.message = text
        elif label == "log":
            self.log += text
        else:
            self.lines.append(line)

    def cancel(self):
        self._process.send_signal(signal.SIGINT)

    def close(self):
        self._process.send_signal(signal.SIGTERM)

    def abandon_transfer(self):
        self._process.send_signal(signal.SIGUSR1)


class PythonHolder(Holder):
    def __init__(self, caplog):
        super().__init__()
        self._caplog = caplog
        self._closing = None

    @property
    def log(self):
        return self._caplog.text

    async def _run(self, flags):
        self._client = berth.Client(
            flags.server,
            deadline=flags.timeout or 60,
            credentials=berth.tls_credentials(flags.ca, token_file=flags.token) if flags.ca else None,
            options=[(NAME_OVERRIDE, flags.name)] if flags.name else [],
            on_notice=lambda notice: self.notices.append(f"{notice.subject} {notice.reason}".strip()),
        )
        try:
            async with self._client:
                self.lines.append(await self._live(flags))
        except asyncio.CancelledError:
            self.lines.append("cancelled")
        except berth.BerthError as error:
            self.message = error.message
            self.lines.append(_describe(error))
        if self._closing:
            await self._closing

    async def _live(self, flags):
        if flags.score:
            reserved = await self._client.reserve(await self._client.score(_item_of(flags.pod)))
            await self._client.bind(reserved)
            return "bound"
        hold = self._client.hold_group if flags.group else self._client.hold
        wait = math.inf if flags.wait < 0 else flags.wait
        async with hold(_item_of(flags.pod), wait=wait, hold=flags.term or None, profile=flags.profile) as held:
            self.lines.append("held")
            if await asyncio.shield(self._command) == "release":
                return "released"
            if flags.abandon:
                await self._transfer_unanswered(held, _item_of(flags.transfer))
            elif flags.transfer:
                await held.transfer(_item_of(flags.transfer))
            bound = await held.bind()
            # Go returns the failure of a member as an error.
            self.message = "".join(member.failure.message for member in bound.members) if flags.group else ""
            return "lost: BindFailed" if self.message else "bound"

    async def _transfer_unanswered(self, held, successor):
        self._transfer = asyncio.create_task(held.transfer(successor))
        await asyncio.wait([self._transfer])
        assert self._transfer.cancelled()
        while held.reservation.item.uid != successor.pod.uid:  # noqa: ASYNC110 - the SDK has no event for that
            await asyncio.sleep(0.01)

    def cancel(self):
        self.task.cancel()

    def close(self):
        self._closing = asyncio.create_task(self._client.close())

    def abandon_transfer(self):
        self._transfer.cancel()


def _item_of(path):
    namespace, name, uid, version = path.split(",")
    return berth.pod(name, namespace=namespace, uid=uid, min_resource_version=version)


def _describe(error):
    if error.already_bound:
        return "already bound"
    if error.passing:
        return f"failed: {error.reason}"
    if error.reason == "CANCELLED":
        return "closed"
    return f"lost: {error.cause}" if error.cause else f"refused: {error.reason}"
