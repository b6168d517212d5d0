"""Doubts a new Pod whose scheduler is not known to run. Its name may be a typo, and its rules are not Berth's."""

from collections.abc import Iterable

from berth_server.kinds.pod.model.spec import DEFAULT_SCHEDULER
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader


class KnownSchedulers:
    """The schedulers of one simulation's cluster. The Pods are searched only when that is needed."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._running: set[str] | None = None

    def find_running(self) -> set[str]:
        """Return the schedulers that started Pods name. Call it before Pods are removed, because it looks only once."""
        if self._running is None:
            pods = self._reader.state.items.values()
            self._running = {pod.scheduler for pod in pods if pod.assigned and pod.phase != "Pending"}
        return self._running

    def caveats(self, new_items: Iterable[Item]) -> list[str]:
        """Return a caveat for each scheduler that is neither the default one, nor Berth, nor known to run."""
        foreign = {
            item.scheduler
            for item in new_items
            if item.kind == POD and item.scheduler not in (DEFAULT_SCHEDULER, *self._reader.kind(item).schedulers)
        }
        unknown = sorted(name for name in foreign if name not in self.find_running())
        return [f"whether the scheduler {name} runs; no running Pod names it" for name in unknown]
