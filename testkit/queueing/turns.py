"""A plain model of how equal shares take turns, by the rules of docs/reference/runs.md."""


class Turns:
    def __init__(self, waiting_teams=()):
        self._round = []
        """The teams that this leader has served, the latest last."""
        self._new = set(waiting_teams)
        self._is_serving_new = False

    def of(self, team):
        return self._round.index(team) if team in self._round else -1

    def note_waiting(self, teams):
        """Call this after each single Run that has come, gone or changed its team."""
        for team in set(teams) - self._new - set(self._round):
            self._new.add(team)
            if self._is_serving_new:
                self._round.append(team)
        self._new &= set(teams)
        self._is_serving_new &= bool(self._new)

    def serve(self, team):
        self._is_serving_new = {team} < self._new
        self._new.discard(team)
        self._round = [*(other for other in self._round if other != team), team]
