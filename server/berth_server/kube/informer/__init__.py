"""The list and watch of one resource on a real API server.

- `informer`: lists, watches, reconnects, and notices when a resource appears or disappears.
- `pages`: parses the pages of a list.
- `watchlines`: parses the stream of a watch.
"""
