# Runs to try a new installation with. They need a ready Runtime Pod of runtime `python` in the same namespace.
#
#   kubectl apply -f examples/cluster/
#   berth get runs
#   berth why run/too-large
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: hello}
# It sleeps for five minutes, so that you can ask about a Run that is still running.
spec: {runtime: python, mode: {task: {}}, source: {inline: 'import time; print("hello"); time.sleep(300)'}}
---
# No Runtime Pod has room for this one.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: too-large}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {gpu: 1000}}}
