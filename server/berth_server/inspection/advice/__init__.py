"""Says why a Pod waits, and proposes changes that may help. `berth why` shows both.

The result is a `Cause` or a `Proposal`. `inspection.remedies` simulates each proposal before a user sees it.

Why a Pod fits on no Node, in reading order:

- `rejections`: the results of all filters, as sets of Nodes.
- `obstacles`: picks one cause, and one Node as its example.
- `wording`: the sentence templates for each reason.
- `cause_text`: puts the cause into words, with `rejection_details` and `example_facts`.
- `evidence`: adds what is costly to find, such as the Pod that has the host port. It uses `pods_in_the_way`
  and `request_origins`.
- `volumes`: the sentences about claims and PersistentVolumes.

What may help:

- `proposals`: collects all changes, and proposes to uncordon or repair Nodes.
- `claim_fixes`, `more_nodes`: the other changes to the cluster.
- `selector_fixes`, `new_tolerations`, `lower_requests`: changes to the Pod.
- `node_groups`: what a new Node would be like.
- `autoscaling`: warns that an autoscaler may not help a group.

Other reasons to wait:

- `stalls`: a provisioner, a scheduler or a controller has yet to act.
- `unready`: the Pod has a Node but is not ready, has failed, or is being deleted.
- `attached_volumes`: the Pod's volume is attached to another Node.
"""

from berth_server.framework.advice import KindAdvice
from berth_server.inspection.advice import evidence, obstacles, proposals, wording


class PodAdvice(KindAdvice):
    """The advice for Pods. `KindAdvice` describes the methods."""

    proposes = True
    obstacle = staticmethod(obstacles.obstacle)
    with_evidence = staticmethod(evidence.with_evidence)
    ruled_out = staticmethod(wording.ruled_out)
    ladders = staticmethod(proposals.ladders)
