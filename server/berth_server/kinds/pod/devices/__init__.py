"""Dynamic resource allocation: finds devices for the ResourceClaims of a Pod.

`objects` and `stored` decode the resources, and `inventory` and `claims` parse them. `index` keeps them, with the
devices in use (`usage`) and the devices of each Node (`layout`). `pre_filter` finds what a Pod asks for, `demand`
evaluates it with the search in `allocator`, and `claim_writes` stores the result. The plugin is in
`plugins.dynamic_resources`.
"""
