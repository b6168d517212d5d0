# Runs placing_controller.py from a ConfigMap, and gives it a Pod to place. See docs/tasks/hold-capacity.md.
apiVersion: v1
kind: Pod
metadata: {name: controller, namespace: team-a}
spec:
  serviceAccountName: placing-controller
  containers:
    - name: main
      image: registry.example.com/berth-server:0.13.0
      workingDir: /app
      command: [python, placing_controller.py]
      args: [--namespace=team-a, "--server=berth.berth.svc:50051", --ca=ca.crt, --token-file=token]
      volumeMounts: [{name: app, mountPath: /app}]
  volumes:
    - name: app
      projected:
        sources:
          - configMap: {name: controller}
          - serviceAccountToken: {audience: berth, path: token}
---
apiVersion: v1
kind: Pod
metadata:
  name: model
  namespace: team-a
  labels: {berth.dev/placed-by: placing-controller}
spec:
  schedulerName: berth
  # nodeSelector: {dedicated: berth}
  # tolerations: [{key: dedicated, value: berth, effect: NoSchedule}]
  containers:
    - {name: main, image: "busybox:1.37", command: [sleep, "600"], resources: {requests: {cpu: "1"}}}
