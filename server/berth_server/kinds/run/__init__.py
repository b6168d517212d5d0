"""The kind Run: Runs on warm Runtime Pods."""
