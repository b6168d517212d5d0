"""The adapters ("kinds") for the objects that Berth schedules. The rest of the scheduler sees items and candidates.

- `run`: the Runs of kruntimes, which are placed on Runtime Pods. It is the smaller adapter, so read it first.
- `pod`: Pods, which are placed on Nodes.

In each package, `kind.py` builds the `framework.kind.Kind` through which the layers above use the adapter. Those layers
import `pod` directly only for what serves Pods alone, such as taints. Kinds do not import each other.
"""
