"""An in-memory API server, loaded from manifests. It serves `--cluster FILE`, dumps and tests.

The store:

- `store`: keeps the objects, with the versions, conflicts and watches of Kubernetes.
- `edits`: what an update, a patch or a binding makes of an object.
- `watch`: one watch, on the recent changes of a kind.
- `lookup`: finds the objects that Berth does not watch, such as Events.

Loading files:

- `manifests`: the entry point. It merges the files, and fills in what an API server would have set.
- `bundles`: finds the documents in files, folders and support bundles, and decides what may be skipped.
- `split`: the fast path that cuts a file into the JSON of its objects.
- `damage`: guesses whether Berth needs a document that does not parse.
- `unpack`: turns documents into checked objects. `misspellings` checks their types.
- `manifest_object`: an object as it was read.
- `stamps`: shifts all timestamps to the present, for `--play`.
- `errors`: the errors of loading.
"""
