"""A caller's rights as a fixed list, for tests of what an answer may show."""


class Granting:
    def __init__(self, *granted):
        self._granted = granted

    async def check(self, right):
        pass

    async def allows(self, right):
        return right in self._granted
