"""What all packages of `placement` share: the view of the cluster, the timers, and the records of work.

From the API server into the state:

- `ingest`: lists and watches each kind. Start here.
- `appliers`: apply the pages of a list, and each single object, to the state.
- `updates`: tells the subscribers about each change.
- `watch_cache`: which objects of each kind are known, and how far its list and watch have got.
- `priorities`: gives each Run the priority of its PriorityClass.
- `job_steps`: gives the steps of a job their team, their priority and their slot.
- `absence`: tells the plugins about the kinds whose objects Berth cannot know.
- `declared_groups`: makes groups for the gangs that Pods declare outside the Workload API.
- `execution_groups`: derives and stores the groups of one such gang.
- `arrivals`: orders the items and groups that were created in the same second.

Reading the state:

- `reader`: finds items, checks that the view is usable, and starts cycles.
- `manifests`: builds the item that the API server would store for a manifest.
- `replica`: whether this process leads.
- `waiters`: the callers that wait in the queue.

The records of work:

- `attempts`: the entries that drivers have popped and not yet finished, with the results of their cycles.
- `drivers`: lets one driver decide at a time.
- `decisions`: keeps the recent decisions for watchers and dumps.

Tools:

- `timers`: runs all deadlines in one task.
- `notifier`: wakes all tasks that wait for a signal.
- `parts`: builds all of the above. The other packages get its `ContextParts`.

Here a *kind* is any watched type, such as Pod, Node or ResourceClaim. A kind is *absent* if Berth cannot know its
objects, for example because the cluster lacks the API, or Berth lacks the right to list it.
"""
