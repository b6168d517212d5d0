# A Run that does not exist: ask where it would go before you create it.
#
#   berth score -f examples/run.yaml
#   berth plan -f examples/run.yaml --dry-run
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: report-again, namespace: data}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {memory: 8Gi}}}
