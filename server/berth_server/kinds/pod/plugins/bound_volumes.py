"""Finds the Nodes that can use the volume of a bound claim, for the plugin NodeVolumes.

A PersistentVolume restricts its Nodes in two ways: by its node affinity, and by its zone and region labels.
"""

from collections.abc import Iterable
from typing import Final

import numpy as np

from berth_server.kinds.pod.model.affinity import HOSTNAME
from berth_server.kinds.pod.model.disks import BETA_REGION, BETA_ZONE, REGION, ZONE
from berth_server.kinds.pod.model.node_selectors import names_its_nodes
from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.plugins.nodes import Mask
from berth_server.kinds.pod.volumes.affinities import rows_matching_affinity
from berth_server.kinds.pod.volumes.facts import NodeDrivers, VolumeFacts, claim_of, volume_of
from berth_server.kinds.pod.volumes.limits import by_csi_node
from berth_server.kinds.pod.volumes.templates import existing_claims
from berth_server.objects.item import Item
from berth_server.state.view import View

_STABLE_LABEL_OF: Final = {BETA_ZONE: ZONE, BETA_REGION: REGION}


def volumes_by_claim(item: Item, view: View) -> dict[ClaimUse, VolumeFacts]:
    """Return the volume of each bound claim of the Pod."""
    volumes = {}
    for use in existing_claims(item):
        volume = volume_of(view, claim_of(view, use))
        if volume:
            volumes[use] = volume
    return volumes


def find_stranded_claim(item: Item, view: View) -> ClaimUse | None:
    """Return a claim whose volume is local to a Node that does not exist."""
    for use in existing_claims(item):
        volume = volume_of(view, claim_of(view, use))
        # Only an affinity that selects Nodes by name counts: a new Node could satisfy any other.
        if not volume or not names_its_nodes(volume.nodes, HOSTNAME):
            continue
        if not nodes_matching_affinity(view, volume).any():
            return use
    return None


def nodes_matching_affinity(view: View, volume: VolumeFacts) -> Mask:
    """Return the Nodes that match a volume's node affinity.

    An in-tree volume has a second, translated affinity, which applies on the Nodes that have migrated its plugin to
    CSI.
    """
    matches = rows_matching_affinity(view, volume.nodes)
    if not volume.plugin or volume.migrated_nodes == volume.nodes:
        return matches

    is_migrated = by_csi_node(view, _has_migrated, volume.plugin, default=0)  # a Node without a CSINode has not
    matches_translated = rows_matching_affinity(view, volume.migrated_nodes)
    return np.where(is_migrated, matches_translated, matches)


def _has_migrated(drivers: NodeDrivers, plugin: str) -> bool:
    return plugin in drivers.migrated


def nodes_matching_zones(view: View, volume: VolumeFacts) -> Mask:
    """Return the Nodes in the volume's zones and regions. A Node without any zone or region label passes."""
    has_any_label = np.zeros(len(view.columns), np.bool_)
    for beta_key, stable_key in _STABLE_LABEL_OF.items():
        has_any_label |= view.domains(beta_key).present | view.domains(stable_key).present

    matches = np.ones(len(view.columns), np.bool_)
    for key, values in volume.zones:
        # If the volume has a beta label that a Node lacks, the Node's stable label counts in its place.
        stable_key = _STABLE_LABEL_OF.get(key, key)
        has_key = view.domains(key).present
        matches &= np.where(has_key, _nodes_with_value(view, key, values), _nodes_with_value(view, stable_key, values))
    return matches | ~has_any_label


def _nodes_with_value(view: View, key: str, values: Iterable[str]) -> Mask:
    """Return the Nodes whose label `key` has one of the values."""
    domains = view.domains(key)
    wanted_codes = [domains.values[value] for value in values if value in domains.values]
    return np.isin(domains.codes, wanted_codes)
