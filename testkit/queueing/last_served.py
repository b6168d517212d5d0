"""A plain model of how equal shares alternate, by the rules of docs/reference/runs.md."""


class LastServed(dict):
    """For each team, when it was last served. A smaller number goes first."""

    def meet(self, team, waiting, placed):
        """Call this before a team gets a Run. `waiting` and `placed` are the Runs so far."""
        if team not in self:
            waiting_without_usage = {run.team for run in waiting} - {run.team for run in placed}
            self[team] = max((self[other] for other in waiting_without_usage), default=0)

    def serve(self, team):
        self[team] = max(self.values()) + 1
