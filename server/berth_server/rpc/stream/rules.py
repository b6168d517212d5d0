"""The limits, deadlines and metrics that the Drive streams of a server share with each other and with unary calls."""

from functools import cache

from berth_server.auth.rate_limiter import RateLimiter
from berth_server.observability.metrics import Metrics
from berth_server.rpc.admission import CallLimiter
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.read_throttle import ReadThrottle
from berth_server.rpc.stream.verbs import UNKNOWN_VERB, unary_method_of


class StreamRules:
    """What applies to each call on any stream. `admission` limits the number of concurrent calls."""

    def __init__(
        self,
        admission: CallLimiter,
        rate_limiter: RateLimiter,
        read_throttle: ReadThrottle,
        metrics: Metrics,
        deadlines: CallDeadlines,
    ) -> None:
        self.admission = admission
        self.rate_limiter = rate_limiter
        self.read_throttle = read_throttle
        self.deadlines = deadlines
        self._observer_of = cache(lambda verb: metrics.call_observer(*unary_method_of(verb)))

    def record_call(self, verb: str, code: str, seconds: float) -> None:
        """Record a call in the metrics of the unary RPC with the same name. A `plan`, for example, counts as a Plan."""
        if verb == UNKNOWN_VERB:
            return
        observe = self._observer_of(verb)
        observe(code, seconds)
