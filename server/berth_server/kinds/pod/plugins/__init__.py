"""The registry of the plugins for Pods, in the order of kube-scheduler's default profile.

In these plugins, the item is the Pod, a row is one Node, and a view presents all Nodes as arrays indexed by row.
"""

from berth_server.framework.profile import Factory
from berth_server.kinds.pod.plugins.dynamic_resources import DynamicResources
from berth_server.kinds.pod.plugins.image_locality import ImageLocality
from berth_server.kinds.pod.plugins.inter_pod_affinity import InterPodAffinity
from berth_server.kinds.pod.plugins.node_affinity import NodeAffinity
from berth_server.kinds.pod.plugins.node_declared_features import NodeDeclaredFeatures
from berth_server.kinds.pod.plugins.node_name import NodeName
from berth_server.kinds.pod.plugins.node_ports import NodePorts
from berth_server.kinds.pod.plugins.node_resources_balanced import NodeResourcesBalancedAllocation
from berth_server.kinds.pod.plugins.node_resources_fit import NodeResourcesFit
from berth_server.kinds.pod.plugins.node_unschedulable import NodeUnschedulable
from berth_server.kinds.pod.plugins.node_volumes import NodeVolumes
from berth_server.kinds.pod.plugins.pod_topology_spread import PodTopologySpread
from berth_server.kinds.pod.plugins.standing import NodeStandingReservations
from berth_server.kinds.pod.plugins.taint_toleration import TaintToleration
from berth_server.kinds.pod.plugins.volume_binding import VolumeBinding

PLUGINS: tuple[Factory, ...] = (
    NodeName,
    NodeUnschedulable,
    TaintToleration,
    NodeAffinity,
    NodePorts,
    NodeResourcesFit,
    NodeVolumes,
    VolumeBinding,
    PodTopologySpread,
    InterPodAffinity,
    DynamicResources,
    NodeResourcesBalancedAllocation,
    ImageLocality,
    NodeDeclaredFeatures,
    NodeStandingReservations,
)
