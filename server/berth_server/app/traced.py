"""A scheduling engine that opens a trace span for each phase of a decision: prefilter, filter and score.

The normal engine caches results for Pods or Runs with equal scheduling inputs, and updates the cached filter results
and scores in one step. This engine bypasses that cache so that the phases are separate. Both engines choose the same
Node or Runtime Pod, so tracing is slower but changes no decision.
"""

import numpy as np
from typing_extensions import override

from berth_server.framework.cycle import Cycle
from berth_server.framework.engine import Choice, Engine
from berth_server.framework.profile import Profile
from berth_server.observability.tracing import Tracer


class TracedEngine(Engine):
    """An Engine whose `decide` is traced."""

    def __init__(self, profile: Profile, tracer: Tracer) -> None:
        super().__init__(profile)
        self._tracer = tracer

    @override
    def decide(self, cycle: Cycle) -> Choice:
        with self._tracer.span("prefilter"):
            _ = cycle.cycle_state  # the first read runs the PreFilters
        with self._tracer.span("filter"):
            codes = cycle.filter()
        with self._tracer.span("score"):
            row = cycle.choose(codes)  # the index of the best feasible candidate, or -1 if there is none
        # `codes` has a number for each candidate: 0 if it is feasible, or else the reason why it is not. Count the
        # candidates with each number.
        return Choice(row, np.bincount(codes, minlength=1).tolist())
