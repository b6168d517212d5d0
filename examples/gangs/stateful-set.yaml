apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shards}
spec:
  replicas: 4
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: shards}}
  template:
    metadata:
      labels: {app: shards, berth.dev/pod-group-name: shards}
      annotations: {berth.dev/min-count: "4"}
    spec:
      schedulerName: berth
      containers:
        - {name: main, image: "busybox:1.37", command: [sleep, "600"], resources: {requests: {cpu: "1"}}}
