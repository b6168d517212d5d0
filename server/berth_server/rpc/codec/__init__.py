"""Converts protobuf requests to `api` requests, and `api` results to protobuf responses.

Decoding. A decoder records each invalid field in a `Violations`, named `check`, and raises one error for all of them:

- `violations`: collects the invalid fields.
- `fields`: validates single values, such as names and durations.
- `parts`: the messages that several requests share, such as an item.
- `decode`, `decode_groups`, `decode_inspection`: the requests of the placement, group and inspection services.
- `simulation`, `cluster_changes`: the request of Simulate.
- `label_selector`: the selectors of lists.
- `manifest`, `inline_group`, `related_objects`: the manifests inside a request.
- `struct_to_json`: converts a manifest from protobuf, and limits its size.
- `controller_pods`: expands a controller, such as a Job, into its Pods.

Encoding:

- `encode`: the responses of the scheduling cycle, written by hand for speed.
- `by_name`: a generic encoder, which copies attributes to the fields of the same name.
- `field_writers`: writes a field of any type, for the generic encoder.
- `responses`: configures the generic encoder for the other responses.
- `times`: Timestamps and Durations.

`queue` does both for QueueService, and `history` for WatchDecisions.
"""
