"""Says why a Pod waits, and proposes changes that may help. `berth why` shows both.

The result is a `Cause` or a `Proposal`. `inspection.remedies` simulates each proposal before a user sees it.

Why a Pod fits on no Node, in reading order:

- `rejections`: the results of all filters, as sets of Nodes.
- `obstacles`: picks one cause, and one Node as its example.
- `wording`: the sentence templates for each reason.
- `cause_text`: puts the cause into words.
- `evidence`: adds what is costly to find, such as the Pod that has the host port.
- `volumes`: the sentences about claims and PersistentVolumes.

What may help:

- `proposals`: proposes the changes, such as a toleration or a Node to uncordon.
- `more_nodes`, `lower_requests`: propose to add Nodes, and to request less.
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

    describes_causes = True
    obstacle = staticmethod(obstacles.obstacle)
    with_evidence = staticmethod(evidence.with_evidence)
    ruled_out = staticmethod(wording.ruled_out)
    ladders = staticmethod(proposals.ladders)
