apiVersion: ray.io/v1
kind: RayCluster
metadata: {name: ray}
spec:
  headGroupSpec:
    template: &pod
      metadata:
        labels: {berth.dev/pod-group-name: ray}
        annotations: {berth.dev/min-count: "4"}
      spec:
        schedulerName: berth
        containers:
          - {name: ray, image: "rayproject/ray:2.46.0", resources: {limits: {cpu: "1", memory: 4Gi}}}
  workerGroupSpecs:
    - {groupName: workers, replicas: 3, minReplicas: 3, maxReplicas: 3, template: *pod}
