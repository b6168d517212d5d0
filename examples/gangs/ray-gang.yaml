apiVersion: ray.io/v1
kind: RayCluster
metadata:
  name: ray
  labels: {ray.io/gang-scheduling-enabled: "true"}
spec:
  headGroupSpec:
    template: &pod
      spec:
        containers:
          - {name: ray, image: "rayproject/ray:2.46.0", resources: {limits: {cpu: "1", memory: 4Gi}}}
  workerGroupSpecs:
    - {groupName: workers, replicas: 3, minReplicas: 1, maxReplicas: 5, template: *pod}
