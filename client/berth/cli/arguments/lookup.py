"""Looks up what the user has left out: the kind of a bare name, and the UIDs that reserve and bind calls need."""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, TypeVar

from berth.cli.arguments.options import ANY_GROUP
from berth.cli.connection.session import Session
from berth.cli.failures import ServerError, is_not_watched

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import resources_pb2 as pb
    from berth.v1.inspection_service_pb2 import GetServerInfoResponse


T = TypeVar("T")


async def try_each_kind(
    client: "Client",
    session: Session,
    name: str,
    kinds: Sequence[str],
    ask: Callable[[str], Awaitable[T]],
    workloads: Sequence[str] = (),
) -> T:
    """Call `ask` with each of `kinds` and then of `workloads`, and return the first answer that finds an object.

    `workloads` are kinds too, such as "Deployment". For example, `berth why web` tries the Run, the Pod, the group and
    then the Deployment named web.

    Raises:
        ServerError: UNKNOWN_ITEM, if no kind has the name. The message lists the kinds that the server could look for.
    """
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    doubt = ""  # the first sentence in which the server says why the object may exist all the same
    searched_workloads = bool(workloads)
    for kind in (*kinds, *workloads):
        try:
            return await ask(kind)
        except (BerthError, ServerError) as error:
            if error.reason == "PERMISSION_DENIED" and kind in workloads:
                searched_workloads = False  # a caller without the right to ask about workloads gets "not found"
                break
            if error.reason != "UNKNOWN_ITEM" and not is_not_watched(error):
                raise
            if isinstance(error, ServerError) and not doubt:
                doubt = error.doubt

    watched = watched_kinds(await client.server_info())
    searched = _name_searched_kinds(kinds, watched, searched_workloads=searched_workloads)
    message = f"there is no {searched} {name} in namespace {session.settings.namespace}."
    if "Pod" in watched:
        message += f" {doubt}".rstrip()
    else:
        message += " This server does not watch Pods."
    raise ServerError("UNKNOWN_ITEM", message)


def _name_searched_kinds(kinds: Sequence[str], watched: set[str], *, searched_workloads: bool) -> str:
    """Return a phrase such as "Pod, group or workload", without the kinds that the server does not watch."""
    searchable = set(watched)
    if "PodGroup" in watched:
        searchable.add(ANY_GROUP)

    nouns = [kind for kind in kinds if kind in searchable]
    if not nouns:
        nouns = list(kinds)
    if searched_workloads and "Pod" in watched:
        nouns.append("workload")

    *others, last = nouns
    return f"{', '.join(others)} or {last}" if others else last


async def is_name_of_node(client: "Client", session: Session, name: str) -> bool:
    """Return whether a bare name is that of a Node, and of no Run."""
    from berth.errors import PermissionDeniedError  # noqa: PLC0415 - imports gRPC

    try:
        watched = watched_kinds(await client.server_info())
        if "Run" in watched and await _run_exists(client, session.settings.namespace, name):
            return False
        return "Pod" in watched and await _node_exists(client, name)
    except PermissionDeniedError:
        return False  # a caller may have the right to simulate, and none to list


async def _run_exists(client: "Client", namespace: str, name: str) -> bool:
    page = await client.list_runs(namespace=namespace, names=[name])
    return bool(page.runs)


async def _node_exists(client: "Client", name: str) -> bool:
    # Nodes are the candidates for items of the kind Pod.
    page = await client.list_candidates(kind="Pod", names=[name])
    return bool(page.candidates)


def watched_kinds(info: "GetServerInfoResponse") -> set[str]:
    """Return the kinds that the server can be asked about. Watching only Runtime Pods does not count for Pods."""
    # The server has a view of each kind that it wants to watch. `absent` says why it cannot list that kind.
    kinds = {view.kind for view in info.views if not view.absent}
    # Only a server that watches all Pods counts them.
    return kinds if "pods" in info.counts else kinds - {"Pod"}


async def with_uid(client: "Client", item: "pb.Item") -> "pb.Item":
    """Fill in the item's UID if it is missing, and return the item. Raises ServerError UNKNOWN_ITEM.

    A CLI user means whichever object currently has the name, so that object's UID is used.
    """
    is_pod = item.HasField("pod")
    key = item.pod if is_pod else item.run
    if key.uid:
        return item

    namespace = key.namespace or "default"
    if is_pod:
        pod_page = await client.list_pods(namespace=namespace, names=[key.name])
        listed_keys = [pod.key for pod in pod_page.pods]
    else:
        run_page = await client.list_runs(namespace=namespace, names=[key.name])
        listed_keys = [run.key for run in run_page.runs]

    for listed_key in listed_keys:
        if listed_key.name == key.name:
            key.uid = listed_key.uid
            return item
    kind = "Pod" if is_pod else "Run"
    raise ServerError("UNKNOWN_ITEM", f"there is no {kind} {namespace}/{key.name}")


async def candidate_for(client: "Client", item: "pb.Item", name: str) -> "pb.CandidateRef":
    """Return the name and UID of a Node or Runtime Pod for the item. Raises ServerError UNKNOWN_CANDIDATE."""
    # Score returns a row with the UID of each named candidate, even if the item does not fit there.
    answer = await client.score(item, candidates=[name])
    for row in answer.rows:
        if row.candidate.name == name:
            return row.candidate
    pool = answer.pool
    where = "node" if pool.kind == "Pod" else f"runtime pod of runtime {pool.runtime} in namespace {pool.namespace}"
    raise ServerError("UNKNOWN_CANDIDATE", f"there is no {where} named {name}")
