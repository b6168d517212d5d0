"""An in-memory API server, loaded from manifests. It serves `--cluster FILE`, dumps and tests.

The store:

- `store`: keeps the objects, with the versions, conflicts and watches of Kubernetes.
- `edits`: what an update, a status patch or a binding makes of an object. `mergepatch` applies patches.
- `watch`: one watch. `history` has the recent changes that the watches read.
- `lookup`: finds the objects that Berth does not watch, such as Events.

Loading files:

- `manifests`: the entry point.
- `bundles`: finds the documents in files, folders and support bundles, and decides what may be skipped.
- `split`: the fast path that cuts a file into the JSON of its objects.
- `cluster_info`, `implied_kinds`: cope with the logs and the missing kinds in dumps and support bundles.
- `damage`: guesses whether Berth needs a document that does not parse.
- `unpack`: turns documents into objects. `validation` checks an object, and `misspellings` its type.
- `manifest_object`: an object as it was read. `verbatim` keeps it as the bytes of its file.
- `merging`: keeps one copy of each object.
- `cluster_time`: chooses the cluster's current time.
- `completion`: fills in defaults, priorities, UIDs and creation times.
- `stamps`: shifts all timestamps to the present, for `--play`.
- `errors`: the errors of loading.
"""
