"""Decides where a Pod's volumes let it run, and chooses the volumes of claims that wait for their first consumer.

The plugins that call this package are `plugins.node_volumes` and `plugins.volume_binding`. Here a *claim* is a
PersistentVolumeClaim. Each Node is one row of the arrays.

The storage objects:

- `objects`: the fields of the objects of storage.k8s.io.
- `facts`: the records that the state keeps of all storage objects.
- `translation`: builds those records from decoded objects.
- `index`: the free volumes and capacity reports of each StorageClass.
- `affinities`: the Nodes that can reach a volume.
- `templates`: the claims that a Pod would get if it were created.
- `claims`: the states of a Pod's claims, such as missing, or waiting for the first consumer.

Claims that wait for their first consumer:

- `planning`: finds a volume for each claim on each Node, or checks that one can be provisioned.
- `existing_volumes`: finds the smallest suitable volume on each Node.
- `capacity`: checks that a CSI driver has reported enough free storage.
- `choices`: writes the chosen volume or Node before the bind.

Attach limits:

- `csi_volumes`: which volumes count against a driver's limit.
- `volume_counts`: how many of them each Node has.
- `limits`: the Nodes on which the Pod would exceed a limit, or that lack a driver.
"""
