"""`preemption` in the configuration file."""

from typing import Annotated

from berth_server.config.values import Count, duration
from berth_server.objects.frozen import Frozen


class PreemptionConfig(Frozen):
    """Durations are in seconds."""

    enabled: bool | None = None
    """Whether Berth evicts. By default it does so only with `--play`."""
    hard_budgets: bool = False
    """Whether no eviction may exceed a PodDisruptionBudget."""
    min_run_time: Annotated[float, duration(zero="no protection")] = 0.0
    """How long after its start a Pod is protected."""
    runs: bool = False
    """Whether a Run that is scheduled and not yet claimed can be a victim."""
    termination_timeout: Annotated[float, duration()] = 120.0
    """How long after the end of its grace period a terminating Pod is still expected to go."""
    max_repeats: Count = 3
    """How often one preemptor may evict without being scheduled, before it has to pause."""
    repeat_pause: Annotated[float, duration()] = 600.0
    """The first such pause; each further one is twice as long. Also the pause on a Node where a place was lost."""
    evictions_per_minute: Count = 1000
    """The most evictions by all preemptors together."""
    taint_nodes: bool = False
    """Whether a taint keeps other schedulers off the Nodes of a preemption."""
