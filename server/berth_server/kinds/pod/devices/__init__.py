"""Dynamic resource allocation (DRA): finds devices, such as GPUs, for the ResourceClaims of a Pod.

The plugin that calls this package is in `plugins.dynamic_resources`. Here a *pool* is a driver's resource pool of
devices, not a pool of candidates. A *Site* is the list of devices that a Node can reach.

Reading the objects of resource.k8s.io:

- `resources`: which resources Berth watches, and what it cannot do without them.
- `objects`, `v1beta1`: their fields, in the current and in the older layout.
- `stored`: the form in which the state keeps them.
- `amounts`, `semver`: the quantities and versions in them.
- `claims`: parses claims and classes.
- `inventory`: builds a pool of devices from ResourceSlices.

Knowing which devices exist and which are free:

- `index`: keeps all of the above current.
- `uses`, `usage`: the allocations of each device, stored or only reserved.
- `layout`: the Site of each Node, and the cached search results.
- `kept_counters`: remembers what an allocated device consumes if its driver stops publishing it.

Placing one Pod:

- `pod_claims`: finds the Pod's claims.
- `extended`: makes a claim from a request such as `example.com/gpu: 1`.
- `pre_filter`: builds the Pod's `Demand`.
- `demand`: filters, scores and reserves with it.
- `allocator`: searches the devices of one Node. `counting` cuts hopeless branches off that search.
- `allocation`: turns the search's result into `status.allocation`.
- `claim_writes`: writes the claims before the bind, and undoes that after a failure.
- `conditions`: reads the taints and binding conditions of allocated devices.
- `release`: frees a claim whose allocation keeps its Pod from fitting.
- `reserved`: lets a reservation keep its devices through a failover or a transfer.

Evaluating CEL selectors:

- `selectors`: compiles and evaluates them, with caches.
- `cel`, `cel_syntax`: the adapter to the CEL library.
- `cel_cost`, `cost_limit`: estimate the work of a selector, and decline those that would block the scheduler.
- `warm_up`: evaluates selectors ahead of the cycle, in short steps.

Reporting:

- `reasons`: the reasons for a rejection.
- `explain`: the details of a rejection.
- `caveats`: what Berth could not evaluate.
- `conflicts`: devices that were allocated twice.
"""
