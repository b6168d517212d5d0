"""A server inside another program, for tests and for `berth --cluster`.

Starting a server:

- `server`: on a cluster from files.
- `cluster`: lets a test change that cluster.
- `dumps`: on a dump, also to replay its decisions.
- `kubernetes`: on a snapshot of a real cluster.
- `question`: tells which objects a command asks about, and what the answer depends on.
- `listing`: lists as much of the real cluster as that question needs.
- `gaps`: reports what the snapshot lacks, such as resources that the user may not list.
- `gap_messages`: the phrases of those reports.
- `routing`: reads which new Pods the cluster gives to Berth.

Trying a Helm upgrade with dry runs, before `berth simulate --helm` places its Pods:

- `helm`: the entry point.
- `helm_history`: reads the revision from which Helm upgrades.
- `helm_upgrade`: sends each object of the release.
- `helm_responses`: interprets the response for such an object.
- `helm_pods`: checks one Pod of each workload.
- `helm_pod_requests`: builds and sends that Pod.
- `helm_pod_refusal`: decides whether a refused Pod makes the upgrade fail.
- `helm_messages`: tells from a message which check has refused a Pod.
- `helm_changes`: finds the objects of the release that change which Pods are admitted.
- `helm_daemons`: tells whether a DaemonSet selects any Node.
- `helm_defaults`: removes outdated defaults from a Pod that the API server has returned.
- `helm_unchecked`: reports what the dry runs could not check.
- `helm_rules`: finds the webhooks and policies that apply to an object.
"""
