# Runs runtime_scaler.py from a ConfigMap, for the Runtime `python`. See docs/tasks/scale-a-runtime.md.
apiVersion: v1
kind: ServiceAccount
metadata: {name: runtime-scaler, namespace: data}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: runtime-scaler, namespace: data}
rules:
  - {apiGroups: [placement.berth.dev], resources: [candidates, pending], verbs: [list]}
  - {apiGroups: [kruntimes.io], resources: [runtimes], resourceNames: [python], verbs: [get, patch]}
  - {apiGroups: [apps], resources: [deployments], resourceNames: [runtime-python], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: runtime-scaler, namespace: data}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: runtime-scaler}
subjects:
  - {kind: ServiceAccount, name: runtime-scaler, namespace: data}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: runtime-scaler, namespace: data}
spec:
  # Of two scalers, one could reopen the Pod that the other removes.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: runtime-scaler}
  template:
    metadata:
      labels: {app: runtime-scaler}
    spec:
      serviceAccountName: runtime-scaler
      containers:
        - name: main
          image: registry.example.com/berth-server:0.13.0
          workingDir: /app
          command: [python, -u, runtime_scaler.py]
          args:
            - python
            - --namespace=data
            - --min=1
            - --max=10
            - --server=berth.kruntimes-system.svc:50051
            - --ca=ca.crt
            - --token-file=token
          resources:
            requests: {cpu: 20m, memory: 128Mi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts: [{name: app, mountPath: /app}]
      volumes:
        - name: app
          projected:
            sources:
              - configMap: {name: runtime-scaler}
              - serviceAccountToken: {audience: berth, path: token}
