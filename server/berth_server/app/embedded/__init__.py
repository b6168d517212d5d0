"""A server inside another program, for tests and for `berth --cluster`.

Starting a server:

- `server`: on a cluster from files.
- `cluster`: lets a test change that cluster.
- `dumps`: on a dump, also to replay its decisions.
- `kubernetes`: on a snapshot of a real cluster.
- `question`: decides how much of the real cluster to list.
- `gaps`: reports what the snapshot lacks, such as resources that the user may not list.
- `routing`: reads which new Pods the cluster gives to Berth.

Trying a Helm upgrade with dry runs, before `berth simulate --helm` places its Pods:

- `helm`: sends each object of the release.
- `helm_history`: reads the revision from which Helm upgrades.
- `helm_pods`: sends one Pod of each workload, and interprets a refusal.
- `helm_daemons`: tells whether a DaemonSet selects any Node.
- `helm_defaults`: removes outdated defaults from a Pod that the API server has returned.
- `helm_unchecked`: reports what the dry runs could not check.
- `helm_rules`: finds the webhooks and policies that apply to an object.
"""
