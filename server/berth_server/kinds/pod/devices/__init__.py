"""Dynamic resource allocation (DRA): finds devices, such as GPUs, for the ResourceClaims of a Pod.

The plugin that calls this package is in `plugins.dynamic_resources`. A DRA driver publishes its devices in device
pools. A *Site* is the list of devices that a Node can reach.

Reading the objects of resource.k8s.io:

- `resources`: which resources Berth watches, and what it cannot do without them.
- `objects`: their fields.
- `stored`: the form in which the state keeps them.
- `amounts`, `semver`: the quantities and versions in them.
- `claims`: parses claims and classes.
- `inventory`: the parsed devices, device pools and Sites.
- `pool_builder`: builds a pool of devices from ResourceSlices.

Knowing which devices exist and which are free:

- `index`: keeps all of the above current.
- `usage`: the allocations of each device, stored or only reserved.
- `site_map`: the Site of each Node, and the cached search results of each Site.
- `kept_counters`: remembers what an allocated device consumes if its driver stops publishing it.

Placing one Pod:

- `pod_claims`: finds the Pod's claims.
- `extended`: makes a claim from a request such as `example.com/gpu: 1`.
- `pre_filter`: builds the Pod's `Demand`.
- `kept_choices`: remembers the devices that are kept for other Pods.
- `counting`: counts devices without a search, to rule Pods and gangs out.
- `demand`: filters, scores and reserves with it.
- `site_search`: runs the search on each Site, and turns the results into filter codes.
- `allocation`: turns the search's result into `status.allocation`.
- `claim_writes`: writes the claims before the bind, and undoes that after a failure.
- `conditions`: reads the taints and binding conditions of allocated devices.
- `reserved`: lets a reservation keep its devices through a failover or a transfer.

Searching the devices of one Node:

- `allocator`: the depth-first search.
- `selectors`: whether a device suits a request.
- `picks`: the devices that the search has picked so far, and what those leave for the next pick.
- `pruning`: cuts hopeless branches off the search.

Evaluating CEL selectors:

- `cel`: the adapter to the CEL library.
- `cel_functions`: adds what Kubernetes' CEL has and the library lacks.
- `cel_cost`, `cost_limit`: estimate the work of a selector, and decline those that would block the scheduler.
- `cel_tree`: the syntax tree from which the work is estimated.
- `cel_call_cost`, `cel_regex`: the parts of that estimate for calls and for regular expressions.
- `warm_up`: evaluates selectors ahead of the cycle, in short steps.

Reporting:

- `reasons`: the reasons for a rejection.
- `explain`: the details of a rejection.
- `caveats`: what Berth could not evaluate.

An *option* is a request, or one entry of a request's prioritized list (`firstAvailable`). A *share* is what an option
consumes of a device that several claims can use at once. *Counters* are amounts that several devices of a pool draw on,
such as the memory of a partitioned GPU.
"""
