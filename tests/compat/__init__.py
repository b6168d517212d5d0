"""The compatibility promises of docs/upgrading.md."""
