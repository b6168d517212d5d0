"""Finds the queues of other projects that an object is submitted to. Berth does not know their quotas.

A Job that fits on the Nodes may still wait for its quota in Kueue, so each such queue becomes a caveat of the answer.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from berth.application.values import JSON, api_group, mapping, text, values_in

_KUEUE: Final = "the quota and flavors of the Kueue queue {}"
_VOLCANO: Final = "the quota of the Volcano queue {}"
_KAI: Final = "the quota of the KAI queue {}"
_CAVEAT_BY_KEY: Final = {
    "kueue.x-k8s.io/queue-name": _KUEUE,
    "volcano.sh/queue-name": _VOLCANO,
    "scheduling.volcano.sh/queue-name": _VOLCANO,
    "kai.scheduler/queue": _KAI,
    "runai/queue": _KAI,
    "yunikorn.apache.org/queue": "the quota of the YuniKorn queue {}",
}
"""The caveat for each label or annotation that names a queue."""
_VOLCANO_GROUPS: Final = ("batch.volcano.sh", "scheduling.volcano.sh")
_DEFAULT: Final = "default"


def caveats_of_named_or_default_queues(body: JSON, input_queues: Sequence[JSON]) -> list[str]:
    """Return a caveat for each queue that an object names or, if it names none, for its default queue in the input."""
    of_named_queues = list(queue_caveats(body))
    if of_named_queues:
        return of_named_queues
    of_default_queues = [default_queue_caveat(queue, body) for queue in input_queues]
    return [caveat for caveat in of_default_queues if caveat]


def queue_caveats(body: JSON) -> Iterator[str]:
    """Yield a caveat for each queue that is named anywhere in an object, also in its templates."""
    for part in _nested_objects_and_lists(body):
        for key, value in mapping(part).items():
            if key in _CAVEAT_BY_KEY and value and isinstance(value, str):
                yield _CAVEAT_BY_KEY[key].format(value)
        volcano_queue = _volcano_queue_in_fields(part)
        if volcano_queue:
            yield _VOLCANO.format(volcano_queue)


def _nested_objects_and_lists(body: JSON) -> list[Any]:
    """Return `body`, and each object and list in it at any depth."""
    parts: list[Any] = [body]
    for part in parts:  # the list grows during the loop
        parts += [child for child in values_in(part) if isinstance(child, dict | list)]
    return parts


def _volcano_queue_in_fields(part: Any) -> str:
    """Return the queue in the spec of one of Volcano's own kinds, or in the `runPolicy` of a Kubeflow job, or ""."""
    if api_group(part) in _VOLCANO_GROUPS:
        queue = text(part, "spec", "queue") or text(part, "spec", "jobTemplate", "spec", "queue")
        if queue:
            return queue
    return text(part, "runPolicy", "schedulingPolicy", "queue")


def default_queue_caveat(queue: JSON, body: JSON) -> str:
    """Return a caveat if the object `body` gets `queue` when it names no queue, or else an empty string.

    That is so for Kueue's LocalQueue `default` in the same namespace, and for Volcano's Queue `default`.
    """
    if text(queue, "metadata", "name") != _DEFAULT:
        return ""
    is_kueue_queue = api_group(queue) == "kueue.x-k8s.io" and queue.get("kind") == "LocalQueue"
    if is_kueue_queue and _may_share_namespace(queue, body):
        return _KUEUE.format(_DEFAULT)
    is_volcano_queue = api_group(queue) in _VOLCANO_GROUPS and queue.get("kind") == "Queue"
    if is_volcano_queue and api_group(body) in _VOLCANO_GROUPS:
        return _VOLCANO.format(_DEFAULT)
    return ""


def _may_share_namespace(first: JSON, second: JSON) -> bool:
    first_namespace = text(first, "metadata", "namespace")
    second_namespace = text(second, "metadata", "namespace")
    if not first_namespace or not second_namespace:  # a manifest without a namespace may go into any
        return True
    return first_namespace == second_namespace
