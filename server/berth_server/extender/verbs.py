"""The four verbs: each authorizes its caller, decodes its request, calls the scheduler and returns the response.

kube-scheduler works in all namespaces, so the rights are checked cluster-wide. Binds are written to the audit log.
"""

from collections.abc import Awaitable, Callable, Mapping

from berth_server.api.errors import PlacementError
from berth_server.api.ports.extender import Extender
from berth_server.auth import rights
from berth_server.auth.access import Authorizer
from berth_server.auth.audit import audited_caller
from berth_server.extender import wire
from berth_server.objects.access import Right
from berth_server.observability.logging import Log

Verb = Callable[[bytes], Awaitable[object]]


class Verbs:
    """Handles the requests of authenticated callers. Without an `authorizer`, every caller has every right."""

    def __init__(self, extender: Extender, authorizer: Authorizer | None, audit: Log) -> None:
        self._extender = extender
        self._authorizer = authorizer
        self._audit = audit
        self.by_name: Mapping[str, Verb] = {
            "filter": self._filter,
            "prioritize": self._prioritize,
            "preempt": self._preempt,
            "bind": self._bind,
        }

    async def _filter(self, body: bytes) -> object:
        await self._check(rights.READ, rights.CANDIDATES)
        offer = wire.decode(body, wire.Offer)
        names = offer.names()
        rejected = self._extender.filter(bytes(offer.pod), names)  # the reason for each rejected Node
        return offer.filtered(names, rejected)

    async def _prioritize(self, body: bytes) -> object:
        await self._check(rights.READ, rights.CANDIDATES)
        offer = wire.decode(body, wire.Offer)
        names = offer.names()
        scores = self._extender.prioritize(bytes(offer.pod), names)
        return list(map(wire.HostPriority, names, scores))

    async def _preempt(self, body: bytes) -> object:
        await self._check(rights.READ, rights.CANDIDATES)
        request = wire.decode(body, wire.PreemptionArgs)
        victims = request.victims()  # by Node name: the Pods that kube-scheduler would evict there
        uids = {name: [pod.uid for pod in offered.pods or ()] for name, offered in victims.items()}
        kept = self._extender.preempt(bytes(request.pod), uids)  # the Nodes that Berth accepts without their victims
        return {"NodeNameToMetaVictims": {name: victims[name] for name in kept}}

    async def _bind(self, body: bytes) -> object:
        request = wire.decode(body, wire.BindingArgs)
        outcome = ""
        try:
            await self._check(rights.BIND)
            outcome = (await self._extender.bind(request.namespace, request.name, request.uid, request.node)).value
        except BaseException as error:
            outcome = error.reason.value if isinstance(error, PlacementError) else type(error).__name__
            raise
        finally:
            self._audit.info(
                "call",
                verb="extender_bind",
                caller=audited_caller(),
                outcome=outcome,
                namespace=request.namespace,
                item=f"Pod/{request.name}",
                run_uid=request.uid,
                candidate=request.node,
            )
        return {"Error": ""}  # an empty error means success

    async def _check(self, *needed: Right) -> None:
        if self._authorizer is not None:
            for right in needed:
                await self._authorizer.check(right)
