"""Words an overview in which nothing is Pending, so that it claims no more than the server has looked at.

For example, a server that watches only Runs says "No Run is Pending", and not "Nothing is Pending". `berth why` and the
waiting page of `berth ui` share this line.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from berth.v1.inspection_service_pb2 import ExplainPendingResponse


def all_clear(answer: "ExplainPendingResponse", namespace: str, selector: str) -> str:
    """Return the first line of an answer without Pending items. The answer's notes say what it leaves out."""
    labels = " with these labels" if selector else ""
    where = f" in namespace {namespace}" if namespace else ""
    kinds = answer.kinds or ("Pod", "Run")  # an older server does not say
    if answer.selected == 0:  # the namespace and the labels match no item, in any phase
        plurals = " or ".join(f"{kind}s" for kind in kinds)
        return f"There are no {plurals}{labels}{where}."
    subject = "Nothing" if "Pod" in kinds else "No Run"
    return f"{subject}{labels} is Pending{where}."
