"""Group objects, the trees that they form, and the rules for which members count toward a minimum.

From the objects to an evaluation:

- `objects`: decodes the PodGroups and CompositePodGroups of the Workload API (scheduling.k8s.io).
- `declared`: derives a group for a gang that Pods declare with a label, or with another project's PodGroup.
- `tree`, `outcome`: the input and the result of an evaluation.
- `assembly`: builds the tree, and checks that it is valid and has enough members.
- `relatives`: finds all groups of an invalid tree, also one that is too deep or has a cycle.
- `headcount`: counts how much of a group is scheduled. `rank` turns that into a boost in the queue.

One gang name can be used many times, as by each Job of a CronJob. These files say which Pods must start together:

- `runs`: divides the workloads under one name into gang runs. A gang run is not a Run of kruntimes.
- `wave`: the members of a gang run that must start at once, and how much finished work counts for the minimum.
- `succeeded`: remembers succeeded members after their deletion.
- `absent`: counts the members that nobody will create, as after a scale-down.
- `leftovers`: finds the members that an earlier gang run has left behind.
- `draft_run`: like `declared`, for manifests that have not been applied yet.
"""
