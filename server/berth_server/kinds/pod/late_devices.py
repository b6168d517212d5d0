"""Guesses on which Nodes a device plugin has yet to report an extended resource, such as `nvidia.com/gpu`.

A Node is Ready some seconds before it reports its GPUs, and never reports them if the plugin does not run. Steering
keeps such a Node for a gang, and `berth why` takes it as the example. There are two sorts of evidence:

- A *mark* on the Node: a label or taint of the vendor or for accelerators, or the resource with an amount of 0.
- The instance type of a Node that has the resource, unless an old Node of that type has neither it nor a mark. On k3s,
  for example, all Nodes have the same type.
"""

import re
from collections.abc import Sequence
from functools import lru_cache, partial
from math import inf
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.objects.candidate import Candidate
from berth_server.state.view import View

_INSTANCE_TYPE_LABEL: Final = "node.kubernetes.io/instance-type"
_ACCELERATOR_NAMES: Final = (
    "accelerator",  # AWS, Azure, Cluster API, Crusoe
    ".*-accelerator",  # GKE, Tencent
    "gpu",  # Scaleway, OVH, Magnum
    "gpu-node",  # Civo, DigitalOcean, Hetzner
    "gpu-brand",  # DigitalOcean
    "nvidia-device-enable",  # Tencent
    "nvidia_name",  # Alibaba, Baidu
    "instance-(gpu-name|gpu-count|accelerator-name)",  # Karpenter on AWS
    "sku-gpu-name",  # Karpenter on Azure
)
"""The labels with which clouds mark a Node with accelerators from its registration on, without each cloud's prefix."""
_ACCELERATOR_NAME: Final = re.compile("|".join(_ACCELERATOR_NAMES))
_GPU_VENDORS: Final = ("nvidia.com", "amd.com", "intel.com")
"""A label such as `amd.com/gpu` promises no device of another vendor."""
_DENIALS: Final = ("false", "no", "none", "0", "disable")
_ACCELERATOR_RESOURCE: Final = re.compile(
    r"gpu|/(mig-|tpu|npu|neuron|gaudi|ascend|vcuda)"
    r"|^nvidia\.com/[a-z]{1,3}-?\d+[a-z]?(\b|_)",  # a GPU that is named after its model, such as a100
    re.IGNORECASE,
)
_ADAPTER_RESOURCE: Final = re.compile(r"rdma|roce|sriov|/efa$|/hostdev|/(ib|mlx|cx|nic|net|eth|vf)-?\d")
"""Operators choose the names of network adapters, which may then look like those of GPUs: `nvidia.com/ib0`."""


class _Evidence(NamedTuple):
    """What each Node shows of one resource."""

    is_marked: Mask
    type_trusted_until: NDArray[np.float64]
    """When the first Node of the type without the resource was created, or -inf if the type promises nothing."""


def expects_devices(view: View, resources: Sequence[str], new_after: float = inf) -> Mask:
    """Return the Nodes that will probably report those of a Pod's extended `resources` that they lack.

    Evidence for a GPU counts for all resources, because no label announces the network adapter that comes with it.
    Evidence for the adapter promises no GPU: its plugin may run on every Node, and report 0.
    The Nodes that were created after `new_after` may still be starting, so they do not speak against their type.
    """
    expects = _has_evidence(view, resources, new_after)
    # An accelerator of an unknown name is whatever the Pod requests besides its adapters.
    besides_adapters = [name for name in resources if not _ADAPTER_RESOURCE.search(name)]
    if accelerators := list(filter(is_accelerator, resources)) or besides_adapters:
        columns = view.columns
        indexes = [columns.resources[name] for name in accelerators if name in columns.resources]
        has_accelerator = (columns.capacity[indexes] > 0).any(axis=0)
        expects &= has_accelerator | _has_evidence(view, accelerators, new_after)
    return expects


def is_accelerator(resource: str) -> bool:
    """Guess from its name whether an extended resource is a GPU or a similar device, or a part of one."""
    return bool(_ACCELERATOR_RESOURCE.search(resource)) and not _ADAPTER_RESOURCE.search(resource)


def _has_evidence(view: View, resources: Sequence[str], new_after: float) -> Mask:
    expects = np.zeros(len(view.columns), np.bool_)
    for resource in resources:
        name = ("expects", resource, view.pool.capacity_generation)
        evidence = view.facet(name, partial(_find_evidence, resource=resource))
        expects |= evidence.is_marked | (evidence.type_trusted_until > new_after)
    return expects


def _find_evidence(nodes: Sequence[Candidate], resource: str) -> _Evidence:
    is_marked = np.array([_is_marked(node, resource) for node in nodes], np.bool_)
    equipped_types = set()
    lacking_rows_by_type: dict[str, list[int]] = {}
    for row, node in enumerate(nodes):
        instance_type = (node.labels or {}).get(_INSTANCE_TYPE_LABEL)
        if (node.capacity or {}).get(resource, 0) > 0:
            equipped_types.add(instance_type)
        elif instance_type and not is_marked[row]:
            lacking_rows_by_type.setdefault(instance_type, []).append(row)

    trusted_until = np.full(len(nodes), -inf)
    for instance_type, rows in lacking_rows_by_type.items():
        if instance_type in equipped_types:
            trusted_until[rows] = min(nodes[row].created for row in rows)
    return _Evidence(is_marked, trusted_until)


def _is_marked(node: Candidate, resource: str) -> bool:
    if (node.capacity or {}).get(resource) == 0:  # the plugin has registered, but has no healthy device yet
        return True
    keys = [key for key, value in (node.labels or {}).items() if value not in _DENIALS]
    for taint in facts_of(node).taints:
        keys += [taint.key, taint.value]  # as in `sku=gpu`
    return any(_promises(key, resource) for key in keys)


@lru_cache(maxsize=1024)  # all Nodes have much the same keys
def _promises(key: str, resource: str) -> bool:
    vendor, _, device = resource.partition("/")
    prefix, _, name = key.rpartition("/")
    if prefix == vendor:
        return True
    if not device or prefix in _GPU_VENDORS:
        return False
    return name == device or bool(_ACCELERATOR_NAME.fullmatch(name))
