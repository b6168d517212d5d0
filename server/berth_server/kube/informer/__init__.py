"""The list and watch of each resource on a real API server.

- `informers`: has one informer for each kind.
- `informer`: lists, watches, reconnects, and notices when a resource appears or disappears.
- `endpoint`: sends the single requests, in the API version that the cluster serves.
- `backoff`: the delay before the next request.
- `health`: the age of the data, and what is logged about failures.
- `pages`: parses the pages of a list.
- `watchlines`: parses the stream of a watch.
"""
