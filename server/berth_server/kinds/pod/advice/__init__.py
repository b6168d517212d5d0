"""Says why a Pod waits, and proposes changes that may help."""

from berth_server.framework.advice import KindAdvice
from berth_server.kinds.pod.advice import obstacles, proposals, stalls


class PodAdvice(KindAdvice):
    """The advice for Pods."""

    obstacle = staticmethod(obstacles.obstacle)
    stalled = staticmethod(stalls.stalled)
    unserved = staticmethod(stalls.unserved)
    without_candidates = staticmethod(stalls.without_candidates)
    is_stalled = staticmethod(stalls.is_stalled)
    uncreated = staticmethod(stalls.uncreated)
    ladders = staticmethod(proposals.ladders)
