"""Gang and topology-aware placement for trees of groups, whose members are Pods or Runs.

- `model`: builds a tree from the cluster's objects, and says which members count toward each minimum.
- `algorithm`: decides where the members of a tree go, or why the tree does not fit.
- `status`: computes the conditions that each group should show.

Nothing here does I/O or changes the cluster state. Placements are made in a Trial, a tentative overlay on that state.
`placement.groups` calls this package, and reserves the result.

A *leaf* is a PodGroup, and a *composite* is a CompositePodGroup.
"""
