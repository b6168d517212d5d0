apiVersion: kubeflow.org/v2beta1
kind: MPIJob
metadata: {name: solve}
spec:
  runPolicy:
    schedulingPolicy: {minAvailable: 4}
  mpiReplicaSpecs:
    Launcher:
      replicas: 1
      template: &pod
        spec:
          schedulerName: berth
          containers:
            - {name: main, image: "busybox:1.37", command: [sleep, "600"], resources: {requests: {cpu: "1"}}}
    Worker: {replicas: 3, template: *pod}
