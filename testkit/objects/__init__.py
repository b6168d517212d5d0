"""Builds Kubernetes objects and the server's values.

- `applications`: builds manifests for operators, such as a RayCluster or an MPIJob.
- `manifests`: builds Pods and Nodes as a user submits them.
- `decoded`: builds decoded Pods, Nodes and volumes, for tests of plugins without a service.
- `devices`: builds devices and ResourceClaims, and checks that no device has two owners.
- `device_index`: builds the allocator's index of devices from manifests.
- `volumes`: builds volumes and waiting claims, and models the volume controller.
"""
