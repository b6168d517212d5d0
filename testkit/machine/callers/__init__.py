"""The state machine of callers that wait, hold, pass on and bind, through faults and changes of leader."""
