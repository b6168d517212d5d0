"""Stand-ins for the clocks and the thread that would wait for real time."""

from berth_server.objects.clock import SECOND, SystemClock
from testkit.builders import NOW


class LoopClock(SystemClock):
    """The time of a loop, for the server. It also stands for the module `time` in the SDK."""

    def __init__(self, loop):
        self._loop = loop

    def monotonic(self):
        return self._loop.time()

    def wall(self):
        return NOW + round(self._loop.time() * SECOND)


class InlineLoop:
    """Stands for the `LoopThread` of a SyncClient: it runs the loop in the caller's thread, while that is blocked."""

    def __init__(self, loop):
        self._loop = loop
        self._handlers = []

    def signal(self, handler):
        """Call `handler` in the blocked thread, as Python calls the handler of a signal. It may raise."""
        self._handlers.append(handler)
        self._loop.stop()

    def run(self, work):
        task = self._loop.create_task(work)
        task.add_done_callback(lambda _: self._loop.stop())
        try:
            while not task.done():
                self._loop.run_forever()
                while self._handlers:
                    self._handlers.pop()()
        except BaseException:
            task.cancel()
            raise
        return task.result()

    def close(self):
        """Do nothing, because the server runs on the same loop."""
