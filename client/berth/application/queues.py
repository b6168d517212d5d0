"""Finds the queues of other projects that an object is submitted to. Berth does not know their quotas.

A Job that fits on the Nodes may still wait for its quota in Kueue, so each such queue becomes a caveat of the answer.
"""

from collections.abc import Iterator
from typing import Any, Final

from berth.application.values import JSON, api_group, mapping, sequence, text

_KUEUE: Final = "the quota and flavors of the Kueue queue {}"
_VOLCANO: Final = "the quota of the Volcano queue {}"
_KAI: Final = "the quota of the KAI queue {}"
_BY_KEY: Final = {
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


def queue_caveats(body: JSON) -> Iterator[str]:
    """Yield a caveat for each queue that is named anywhere in an object, also in its templates."""
    parts: list[Any] = [body]
    for part in parts:  # the list grows during the loop, by the objects and lists inside each part
        for key, value in mapping(part).items():
            if key in _BY_KEY and value and isinstance(value, str):
                yield _BY_KEY[key].format(value)
        # Volcano's own kinds have `spec.queue`, and Kubeflow's jobs name a Volcano queue in their `runPolicy`.
        is_volcano = api_group(part) in _VOLCANO_GROUPS
        of_job = is_volcano and (text(part, "spec", "queue") or text(part, "spec", "jobTemplate", "spec", "queue"))
        if queue := of_job or text(part, "runPolicy", "schedulingPolicy", "queue"):
            yield _VOLCANO.format(queue)
        parts += [child for child in (*mapping(part).values(), *sequence(part)) if isinstance(child, dict | list)]


def default_queue_caveat(queue: JSON, body: JSON) -> str:
    """Return a caveat if the object `body` gets `queue` when it names no queue, or else an empty string.

    That is so for Kueue's LocalQueue `default` in the same namespace, and for Volcano's Queue `default`.
    """
    if text(queue, "metadata", "name") != _DEFAULT:
        return ""
    if (api_group(queue), queue.get("kind")) == ("kueue.x-k8s.io", "LocalQueue"):
        namespaces = {text(manifest, "metadata", "namespace") for manifest in (queue, body)} - {""}
        may_share_namespace = len(namespaces) < 2  # a manifest without a namespace may go into either
        return _KUEUE.format(_DEFAULT) if may_share_namespace else ""
    is_volcano = api_group(queue) in _VOLCANO_GROUPS and api_group(body) in _VOLCANO_GROUPS
    return _VOLCANO.format(_DEFAULT) if is_volcano and queue.get("kind") == "Queue" else ""
