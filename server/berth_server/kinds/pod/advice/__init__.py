"""Says why a Pod waits, and proposes changes that may help."""

from berth_server.framework.advice import KindAdvice
from berth_server.kinds.pod.advice import evidence, obstacles, proposals, wording


class PodAdvice(KindAdvice):
    """The advice for Pods."""

    proposes = True
    obstacle = staticmethod(obstacles.obstacle)
    with_evidence = staticmethod(evidence.with_evidence)
    ruled_out = staticmethod(wording.ruled_out)
    ladders = staticmethod(proposals.ladders)
