"""The compatibility promises of docs/tasks/upgrading.md."""
