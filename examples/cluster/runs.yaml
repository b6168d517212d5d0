# Runs to try a new installation with. They need a ready Runtime Pod of runtime `python` in the same namespace, and
# have only the fields that placement reads.
#
#   kubectl apply -f examples/cluster/
#   berth get runs
#   berth why run/too-large
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: hello}
spec: {runtime: python}
---
# No Runtime Pod has room for this one.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: too-large}
spec: {runtime: python, resources: {requests: {gpu: 1000}}}
