# A Pod that asks for a rack which examples/groups.yaml does not have:
#
#   berth why -f examples/pod.yaml --cluster examples/groups.yaml
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  schedulerName: berth
  nodeSelector: {example.com/rack: b3}
  containers: [{name: web, image: nginx, resources: {requests: {cpu: "1"}}}]
