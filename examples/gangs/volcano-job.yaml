apiVersion: batch.volcano.sh/v1alpha1
kind: Job
metadata: {name: render}
spec:
  schedulerName: berth
  minAvailable: 4
  tasks:
    - name: worker
      replicas: 4
      template:
        spec:
          restartPolicy: Never
          containers:
            - {name: main, image: "busybox:1.37", command: [sleep, "600"], resources: {requests: {cpu: "1"}}}
