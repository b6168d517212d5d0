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
        await self._authorize(rights.READ, rights.CANDIDATES)
        args = wire.decode(body, wire.ExtenderArgs)
        names = args.offered_names()
        reason_by_rejected_node = self._extender.filter(bytes(args.pod), names)
        return args.filter_result(names, reason_by_rejected_node)

    async def _prioritize(self, body: bytes) -> object:
        await self._authorize(rights.READ, rights.CANDIDATES)
        args = wire.decode(body, wire.ExtenderArgs)
        names = args.offered_names()
        scores = self._extender.prioritize(bytes(args.pod), names)
        return list(map(wire.HostPriority, names, scores))

    async def _preempt(self, body: bytes) -> object:
        await self._authorize(rights.READ, rights.CANDIDATES)
        request = wire.decode(body, wire.PreemptionArgs)

        # For each Node, kube-scheduler proposes the Pods that it would evict there.
        victims_by_node = request.victims()
        victim_uids_by_node = {node: _uids_of(victims) for node, victims in victims_by_node.items()}
        accepted_nodes = self._extender.preempt(bytes(request.pod), victim_uids_by_node)
        return {"NodeNameToMetaVictims": {node: victims_by_node[node] for node in accepted_nodes}}

    async def _bind(self, body: bytes) -> object:
        request = wire.decode(body, wire.BindingArgs)
        try:
            await self._authorize(rights.BIND)
            outcome = await self._extender.bind(request.namespace, request.name, request.uid, request.node)
        except PlacementError as error:
            self._audit_bind(request, error.reason.value)
            raise
        except BaseException as error:
            self._audit_bind(request, type(error).__name__)
            raise
        self._audit_bind(request, outcome.value)
        return {"Error": ""}  # an empty error means success

    def _audit_bind(self, request: wire.BindingArgs, outcome: str) -> None:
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

    async def _authorize(self, *needed: Right) -> None:
        if self._authorizer is None:
            return
        for right in needed:
            await self._authorizer.check(right)


def _uids_of(victims: wire.MetaVictims) -> list[str]:
    return [pod.uid for pod in victims.pods or ()]
