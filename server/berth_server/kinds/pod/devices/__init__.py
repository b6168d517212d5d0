"""Dynamic resource allocation: finds devices for the ResourceClaims of a Pod.

`objects` decodes the resources, `inventory` and `claims` parse them, `index` tracks which devices are in use, and
`allocator` searches the devices of one Node. No plugin calls this package yet, so Pods with claims keep their caveat.
"""
