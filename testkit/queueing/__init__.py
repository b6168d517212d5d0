"""Supports the tests of the queue.

- `queue_entries`: builds entries and queueing hints, and puts an entry into a given state.
- `waits`: builds the waits that tests give the queue.
- `standing`: replays a stream of jobs on a whole service, in virtual time.
- `teams`, `sick_pods`: set up a pool that teams share, and one with a Pod whose Runs fail.
"""
