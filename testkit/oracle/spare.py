"""The Pods that a Run uses last, so that they stay empty for sessions."""

from collections.abc import Sequence

from testkit.oracle.ask import is_session
from testkit.oracle.fields import Json, meta, part
from testkit.oracle.filters import Question, heartbeat, pod_state
from testkit.oracle.view import RuntimePod


def spare_ranks(question: Question, objects: Sequence[Json]) -> dict[str, int]:
    """Return a rank for each spare Pod, by its name. The Run goes to the highest last."""
    ask = question.ask
    view = question.view
    pool = view.pool(ask.runtime)
    if ask.session or ask.preferred_affinity or ask.preferred_anti_affinity or len(pool) == 1:
        return {}
    sessions = sum(target.session for pod in pool for target in view.targets_on(pod))
    runs = (each for each in objects if each["kind"] == "Run" and meta(each, "namespace") == view.namespace)
    had_session = any(is_session(run) and part(run, "spec").get("runtime") == ask.runtime for run in runs)
    expects_sessions = sessions or had_session
    quarter = max(len(pool) // 4, 1 if expects_sessions else 0)
    count = quarter if ask.function else min(sessions + 1, quarter) if expects_sessions else 0

    usable = [pod for pod in reversed(pool) if _could_take_a_session(question, pod)]
    emptiest = sorted(usable, key=lambda pod: view.used(pod, "runs"))[:count]
    return {pod.name: len(emptiest) - position for position, pod in enumerate(emptiest)}


def _could_take_a_session(question: Question, pod: RuntimePod) -> bool:
    if pod_state(question, pod) or heartbeat(question, pod) or not (pod.capacity and pod.capacity["runs"]):
        return False
    return not any(target.session or target.function for target in question.view.targets_on(pod))
