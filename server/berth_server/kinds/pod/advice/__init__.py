"""Says why a Pod waits, and proposes changes that may help."""

from berth_server.framework.advice import KindAdvice
from berth_server.kinds.pod.advice import obstacles, proposals


class PodAdvice(KindAdvice):
    """The advice for Pods."""

    obstacle = staticmethod(obstacles.obstacle)
    ladders = staticmethod(proposals.ladders)
