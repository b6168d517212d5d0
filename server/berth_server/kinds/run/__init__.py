"""The adapter that schedules kruntimes Runs on warm Runtime Pods."""
