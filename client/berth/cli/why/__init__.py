"""`berth why`: finds out why Pods, Runs and groups wait.

- `command`: parses the command line, and decides which calls are made for objects of the cluster.
- `subjects`: parses the arguments, such as `deployment/web`.
- `why_manifests`: decides which calls are made for -f.
- `explanation`: makes the calls for items.
- `group_explanation`: makes the calls for groups.
- `explanation_parts`: what both kinds of explanation need.
- `pending_text`: words all that is Pending.

Several items can share a cause, such as "no Node has disktype=ssd". The *example* of a cause is the full explanation of
its oldest item.
"""
