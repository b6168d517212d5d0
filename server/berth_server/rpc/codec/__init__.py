"""Converts protobuf requests to `api` requests, and `api` results to protobuf responses.

Decoding. A decoder records each invalid field in a `Violations`, named `check`, and raises one error for all of them:

- `fields`: validates single values, such as names and durations, and collects the violations.
- `parts`: the messages that several requests share, such as an item.
- `decode`, `decode_groups`, `decode_inspection`: the requests of the placement, group and inspection services.
- `simulation`: the request of Simulate.
- `manifest`, `inline_group`: the manifests inside a request. `structs` converts them to JSON.
- `label_selector`: the selector of a list call or of ExplainPending.

Encoding:

- `encode`: the responses of the scheduling cycle, written by hand for speed.
- `by_name`: a generic encoder, which copies attributes to the fields of the same name.
- `responses`: configures the generic encoder for the other responses.

`queue` does both for QueueService, and `history` for WatchDecisions.
"""
