"""What all packages of `placement` share: the view of the cluster, the timers, and the records of work.

From the API server into the state:

- `ingest`: lists and watches each resource. Start here.
- `list_applier`, `object_applier`: apply the pages of a list, and each single object, to the state.
- `updates`: tells the subscribers about each change.
- `resource_view`: which objects of each resource are known, and how far its list and watch have got.
- `absence`: tells the plugins about the resources whose objects Berth cannot know.
- `freshness`: asks the API server whether a quiet watch is up to date.
- `related_objects`: stores related objects, and changes those that expire.
- `declared_groups`: makes groups for the gangs that Pods declare outside the Workload API.
- `gang_members`, `gang_controllers`: what `declared_groups` remembers of the Pods and of their controllers.
- `run_groups`: derives and stores the groups of one such gang.
- `arrivals`: orders the items and groups that were created in the same second.

Reading the state:

- `reader`: finds items, checks that the view is usable, and starts cycles.
- `manifests`: builds the item that the API server would store for a manifest.
- `replica`: whether this process leads.
- `waiters`: the callers that wait in the queue.

The records of work:

- `attempts`: the entries that drivers have popped and not yet finished.
- `cycle_result`: what a scheduling or binding cycle returns.
- `decision_results`, `decision_ring`: describe decisions, and keep the recent ones for watchers and dumps.

Tools:

- `timers`: runs all deadlines in one task.
- `notifier`: wakes all tasks that wait for a signal.
- `telemetry`: metrics, logs, traces and Events in one value.
- `parts`: builds all of the above. The other packages get its `ContextParts`.

A watched resource, such as Pod, Node or ResourceClaim, is *absent* if Berth cannot know its
objects, for example because the cluster lacks the API, or Berth lacks the right to list it.
"""
