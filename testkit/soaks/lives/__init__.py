"""Generated lives of gangs under the real controllers, with a checker that shares no code with Berth."""
