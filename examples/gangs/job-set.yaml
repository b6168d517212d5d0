apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata: {name: slices}
spec:
  replicatedJobs:
    - name: workers
      replicas: 2
      template:
        spec:
          parallelism: 2
          completions: 2
          template:
            metadata:
              labels: {berth.dev/pod-group-name: slices}
              annotations: {berth.dev/min-count: "4"}
            spec:
              schedulerName: berth
              containers:
                - {name: main, image: "busybox:1.37", command: [sleep, "600"], resources: {requests: {cpu: "1"}}}
