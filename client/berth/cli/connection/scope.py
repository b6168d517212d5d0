"""What a command asks about. That decides what is listed without a server, and which rights the user needs.

With `--cluster kubernetes`, the command itself lists the cluster, with the user's credentials. A verb narrows that with
`Session.with_scope`. For example, `berth get runs` says that it needs only the list of Runs.
"""

from typing import Final, NamedTuple

ANY: Final = "*"


class Scope(NamedTuple):
    """The part of a cluster that a command will query.

    Attributes:
        subjects: `Run`, `Pod` and `members` mean the placement of such items. `runs`, `pods` and `groups` mean a list.
        names: The kinds and names of the only objects that will be explained, such as `("Deployment", "web")`. Either
            part may be `ANY`. Empty if the command may ask about anything.
        needs_nodes: False if what one namespace shows is still an answer, for a user who may not list the Nodes.
    """

    subjects: tuple[str, ...] = ()
    names: tuple[tuple[str, str], ...] = ()
    needs_nodes: bool = True

    def as_words(self) -> list[str]:
        """Return the scope in the form that `berth.embedded.snapshot` takes as its `subjects`."""
        words = [*self.subjects, *(f"{kind}/{name}" for kind, name in self.names)]
        # The word "causes" accepts what one namespace shows of why Pods wait.
        return words if self.needs_nodes else [*words, "causes"]


WHOLE_CLUSTER: Final = Scope()
