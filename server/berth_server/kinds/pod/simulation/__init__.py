"""What the API server and a simulation would do with Pods and Nodes that exist only as manifests.

- `changes`: implements `KindSimulation`. It copies and cordons Nodes, and recreates Pods.
- `manifest_changes`: routes a manifest to a scheduler, pins it to its Node, or applies it over an existing object.
- `admission/`: predicts how the API server would change a manifest, and whether it would refuse the manifest.
"""
