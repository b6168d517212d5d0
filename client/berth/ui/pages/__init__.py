"""One module for each page. A page reads through `Source`, and returns the values for its template.

- `page`: the result type and the helper that the pages share.
- `cluster`: the map of Nodes or Runtime Pods.
- `waiting`: what is Pending or not ready, by cause.
- `item`: the explanation of one Pod or Run.
- `runs`: the Runs, by runtime, phase and team.
- `reservations`: what is reserved, and until when.
- `groups`: the list of groups, and one tree of groups.
- `what_if`: a simulation of pasted manifests.
- `decisions`: the latest placement decisions.
"""
