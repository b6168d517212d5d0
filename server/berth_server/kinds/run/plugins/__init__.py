"""The registry of the plugins for Runs. Filters run in this order.

In these plugins, the item is the Run, its pool is the Runtime Pods of its runtime and namespace, and a row is one of
those Pods.
"""

from berth_server.framework.profile import Factory
from berth_server.kinds.run.plugins.existing_run_anti_affinity import ExistingRunAntiAffinity
from berth_server.kinds.run.plugins.least_loaded import LeastLoaded
from berth_server.kinds.run.plugins.preferred_run_affinity import PreferredRunAffinity
from berth_server.kinds.run.plugins.run_affinity import RunAffinity
from berth_server.kinds.run.plugins.runtime_pod_availability import RuntimePodAvailability
from berth_server.kinds.run.plugins.standing import RuntimePodStandingReservations
from berth_server.kinds.run.plugins.workspace_placement import WorkspacePlacement

PLUGINS: tuple[Factory, ...] = (
    RuntimePodAvailability,
    WorkspacePlacement,
    RunAffinity,
    ExistingRunAntiAffinity,
    RuntimePodStandingReservations,
    PreferredRunAffinity,
    LeastLoaded,
)
