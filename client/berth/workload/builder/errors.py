"""The builder's exception. Errors in the user's object are not raised; `Builder.validate` returns them."""


class BuilderError(ValueError):
    """The builder was misused, or the tree does not compile. This indicates a bug in the controller.

    Attributes:
        problem: the message without the field.
        field: the path of the offending item; empty if the item has none.
    """

    def __init__(self, problem: str, field: str = "") -> None:
        self.problem = problem
        self.field = field
        super().__init__(f"{field}: {problem}" if field else problem)
