"""Plain values for the objects that Berth reads from Kubernetes, and small helpers that every layer uses.

This package does no I/O, and imports no other layer. An *adapter* is the code for one kind of item, in `kinds.pod` or
`kinds.run`. It translates decoded Kubernetes objects into the models here.

The models that the scheduler works on:

- `item`, `candidate`: what is placed, and where it can go.
- `eligibility`: the reasons why an item cannot be scheduled now.
- `group`: a PodGroup or a CompositePodGroup.
- `related`: any other object that affects placement. `budget` is the model of a PodDisruptionBudget.
- `declarations`: the gangs that labels and annotations declare. `foreign_podgroups` reads other projects' PodGroups.
- `gang_owners`: the controllers of a gang's members.
- `jobs`: the jobs of a Workflow, and how far each is.
- `workload`: which items belong to one workload.
- `assumptions`: the volumes and devices that a reservation holds.
- `changes`: the types of cluster event that wake a waiting item.

Reading from the API server:

- `followed`: which resources are watched, and how.
- `resources`: the structs that JSON is decoded into.
- `decode`: the decoder.
- `json_repair`: makes JSON readable that only Go accepts.
- `quantity`, `timestamps`, `selectors`: parse single values.
- `faults`: collects the errors in a spec.

Writing to the API server:

- `writes`: binds, patches and deletions as values.
- `conditions`: sets Berth's conditions, and keeps those of other controllers.
- `stored_texts`: the messages of conditions from which a new leader reads state.
- `wire`: edits one field of an object in protobuf.

Simulating manifests that were never submitted:

- `json_values`: reads JSON that nobody has validated.
- `template`: builds the Pods that a controller would create.
- `updates`: reads a workload's update strategy and Helm hooks.
- `admission`: the predicted result of admission. `priority_classes` resolves a PriorityClass as admission does.
- `admitted_pods`: passes a Pod that a real API server has admitted to the simulation.

Explaining why an item waits:

- `advice`: causes and remedies.
- `reports`: the Events and workload statuses that explanations quote.

Values that two layers share:

- `access`: users and rights.
- `lease_timing`: the durations of leader election.

Helpers:

- `frozen`: the bases of records, and the marks for the fields that a redacted dump hides.
- `clock`: the injected clock. `virtual_time` has one that jumps from timer to timer.
- `steps`: lets a long computation yield to the event loop.
- `tasks`: keeps track of background tasks.
- `token_bucket`: limits a rate.
- `heap`: a priority queue whose keys can be removed.
- `truncation`: shortens a text to a number of bytes.
- `plural`: formats `2 Pods`.
- `installed`: looks up installed packages.
"""
