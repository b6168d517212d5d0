"""The Drive RPC, which multiplexes a scheduling client's calls (pop, plan, bind and others) on one stream.

- `driver_stream`: serves one stream. It reads the calls, runs them, and sends their answers.
- `verbs`: the types of call, each with its decoder, service method and encoder.
- `call`: the state of one call.
- `rules`: the limits and metrics that all streams share.
- `call_ordering`: makes the calls for one item run in the order in which they were sent.
- `popped_attempts`: lets the calls of an attempt leave out the results of its earlier calls.
"""
