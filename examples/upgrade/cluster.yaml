# Two Nodes of 4 cpu. Each runs a replica of the Deployment that web.yaml upgrades.
apiVersion: apps/v1
kind: ReplicaSet
metadata:
  name: web-5d8f7
  uid: web-5d8f7
  ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web, uid: web, controller: true}]
spec:
  replicas: 2
  selector: {matchLabels: {app: web, pod-template-hash: 5d8f7}}
  template:
    metadata:
      labels: {app: web, pod-template-hash: 5d8f7}
    spec:
      containers: [{name: web, image: "nginx:1.28", resources: {requests: {cpu: "3"}}}]
---
apiVersion: v1
kind: Node
metadata: {name: node-1}
status: {allocatable: {cpu: "4", memory: 16Gi, pods: "110"}}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-5d8f7-1
  labels: {app: web, pod-template-hash: 5d8f7}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-5d8f7, uid: web-5d8f7, controller: true}]
spec:
  nodeName: node-1
  containers: [{name: web, image: "nginx:1.28", resources: {requests: {cpu: "3"}}}]
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Node
metadata: {name: node-2}
status: {allocatable: {cpu: "4", memory: 16Gi, pods: "110"}}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-5d8f7-2
  labels: {app: web, pod-template-hash: 5d8f7}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-5d8f7, uid: web-5d8f7, controller: true}]
spec:
  nodeName: node-2
  containers: [{name: web, image: "nginx:1.28", resources: {requests: {cpu: "3"}}}]
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
