apiVersion: v1
kind: Node
metadata:
  name: node-1
  labels: {example.com/maintenance: kernel-upgrade}
status:
  allocatable: {cpu: "4", memory: 16Gi, pods: "110"}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: default}
spec:
  schedulerName: berth
  containers: [{name: web, image: nginx}]
