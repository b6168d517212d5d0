"""Gang and topology-aware placement for trees of groups, whose members are Pods or Runs.

Placements are made in a Trial, a tentative overlay on the cluster state. The state itself is never changed.
"""
