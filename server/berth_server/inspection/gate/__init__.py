"""The gate: tries a Helm upgrade with dry runs, before `berth simulate --helm` places its Pods.

Helm's own dry run renders the chart, but sends none of its objects. Only the API server can merge and validate them. So
the gate sends each object as a dry run, and then one Pod of each workload that gets new Pods. It stores nothing.

- `history`: reads the revision from which Helm upgrades, and checks that the next one can be stored.
- `upgrade`: sends each object of the release, and interprets the response.
- `quotas`: counts the new objects against the quotas on objects.
- `pods`: checks one Pod of each workload.
- `waits`: finds what else keeps `--wait` waiting, such as a claim that no Pod uses.
- `pod_requests`: builds and sends that Pod.
- `pod_refusal`: decides whether a refused Pod makes the upgrade fail.
- `messages`: tells from a message which check has refused a Pod.
- `changes`: finds the objects of the release that change which Pods are admitted.
- `defaults`: removes outdated defaults from a Pod that the API server has returned.
- `unchecked`: reports what the dry runs could not check.
- `rules`: finds the webhooks and policies that apply to an object.
"""
