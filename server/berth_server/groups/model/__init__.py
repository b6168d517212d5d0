"""Group objects, the trees that they form, and the rules for which members count toward a minimum.

From the objects to an evaluation:

- `objects`: decodes the PodGroups and CompositePodGroups of the Workload API (scheduling.k8s.io).
- `declared`: derives a group for a gang that Pods declare with a label, or with another project's PodGroup.
- `foreign_groups`: reads the settings of such a PodGroup.
- `tree`, `outcome`: the input and the result of an evaluation.
- `seats`: where a member is assigned or reserved.
- `assembly`: builds the tree, if it has enough members. `faults` checks that it is valid.
- `relatives`: finds all groups of an invalid tree, also one that is too deep or has a cycle.
- `headcount`: counts how much of a group is scheduled.
- `boost`: the boost in the queue for a tree that is placed below its minimum.

One gang name can be used many times, as by each Job of a CronJob. These files say which Pods must start together:

- `executions`: divides the workloads under one name into gang executions. A gang execution is not a Run of kruntimes.
- `gang_execution`: the records of a member and of an execution.
- `waves`: the members of each gang execution that must start at once, and how much finished work counts for the
  minimum.
- `succeeded`: remembers succeeded members after their deletion.
- `forgone`: counts the members that nobody will create, as after a scale-down.
- `leftovers`: finds the members that an earlier gang execution has left behind.
- `draft_execution`: like `declared`, for manifests that have not been applied yet.

An execution is a set of controllers whose Pods must start together, such as a launcher Job and its workers' Job. A
*start* is one execution of a workload, such as one Job of a CronJob, or a JobSet with all its Jobs. An execution's
*founder* is its first start. A *part* is one start, described as if it were an execution by itself. A *live* member has
not ended and is not being deleted. A member is *forgone* if nobody will create it, as after a scale-down. A gang's
*source* says how its Pods declare it: with Berth's label, or with the PodGroup of a certain project.
"""
