"""What the API server and a simulation would do with Pods and Nodes that exist only as manifests."""
