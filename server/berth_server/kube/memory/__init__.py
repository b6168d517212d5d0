"""An in-memory API server, loaded from manifests. It serves `--cluster FILE`, dumps and tests.

The store:

- `store`: keeps the objects, with the versions, conflicts and watches of Kubernetes.
- `history`: the recent changes that the watches read.
- `mergepatch`: applies patches.
- `lookup`: finds the objects that Berth does not watch, such as Events.

Loading files:

- `manifests`: the entry point. It merges the files, chooses the cluster's time, and fills in missing fields.
- `bundles`: finds the documents in files, folders and support bundles, and decides what may be skipped.
- `split`: the fast path that cuts a file into the JSON of its objects.
- `unpack`: turns documents into validated objects.
- `verbatim`: an object that stays as the bytes of its file.
- `stamps`: shifts all timestamps to the present, for `--play`.
- `errors`: the errors of loading.
"""
