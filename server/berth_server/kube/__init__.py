"""Access to Kubernetes: a real API server or an in-memory one. Only `app` imports this package."""
