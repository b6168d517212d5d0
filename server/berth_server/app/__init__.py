"""The composition root: it wires the server together, and is the only package that imports `kube` and `kinds`."""
