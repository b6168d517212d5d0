# A controller that asks Berth where its Runs would go, with a reader of its own beside it: Filter and Score are answered
# from memory over a unix socket, and nothing is decided or written. For Reserve and Bind, the SDK goes on to the leader,
# with the controller's own token:
#
#   credentials = berth.tls_credentials("/etc/berth/ca.crt", token_file="/etc/berth/token")
#   client = berth.Client(os.environ["BERTH_TARGET"], credentials=credentials)
#
# Copy the CA of the release first:
#
#   kubectl create configmap berth-ca --from-literal=ca.crt="$(
#     kubectl -n berth get secret berth-tls -o 'jsonpath={.data.ca\.crt}' | base64 -d)"
#
# Both containers have the group 2000, which may use the socket. Name your own images.
apiVersion: v1
kind: ServiceAccount
metadata: {name: placement-aware, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: berth-reader}
rules:
  - apiGroups: [""]
    resources: [pods, nodes]
    verbs: [get, list, watch]
  - apiGroups: [kruntimes.io]
    resources: [runs, persistentworkspaces, workflowruns]
    verbs: [get, list, watch]
  - apiGroups: [scheduling.k8s.io]
    resources: [priorityclasses]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: berth-reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-reader}
subjects:
  - {kind: ServiceAccount, name: placement-aware, namespace: default}
---
# To name the leader, the reader reads its Lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: berth-reader, namespace: berth}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [berth]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: berth-reader, namespace: berth}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-reader}
subjects:
  - {kind: ServiceAccount, name: placement-aware, namespace: default}
---
# What the controller may ask of the leader.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: placement-aware, namespace: default}
rules:
  - apiGroups: [placement.berth.dev]
    resources: [placements]
    verbs: [get]
  - apiGroups: [placement.berth.dev]
    resources: [reservations, bindings]
    verbs: [create]
  - apiGroups: [placement.berth.dev]
    resources: [candidates]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: placement-aware, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: placement-aware}
subjects:
  - {kind: ServiceAccount, name: placement-aware, namespace: default}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: placement-aware, namespace: default}
spec:
  replicas: 1
  selector:
    matchLabels: {app: placement-aware}
  template:
    metadata:
      labels: {app: placement-aware}
    spec:
      serviceAccountName: placement-aware
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 2000
        fsGroup: 2000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: controller
          image: example.com/placement-aware:1.0
          env:
            - {name: BERTH_TARGET, value: "unix:///run/berth/berth.sock"}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: socket, mountPath: /run/berth}
            - {name: credentials, mountPath: /etc/berth, readOnly: true}
        - name: reader
          image: example.com/berth-server:1.0
          command: [berth-server, serve]
          args:
            - --role=reader
            - --listen=unix:///run/berth/berth.sock
            - --health-listen=0.0.0.0:50052
            - --metrics-listen=off
            - --lease-namespace=berth
          ports:
            - {name: health, containerPort: 50052}
          readinessProbe:
            grpc: {port: 50052, service: berth.v1.PlacementService}
          livenessProbe:
            grpc: {port: 50052}
          securityContext: *restricted
          volumeMounts:
            - {name: socket, mountPath: /run/berth}
      volumes:
        - name: socket
          emptyDir: {}
        - name: credentials
          projected:
            sources:
              - serviceAccountToken: {audience: berth, path: token}
              - configMap: {name: berth-ca}
