"""An in-memory API server, loaded from manifests."""
