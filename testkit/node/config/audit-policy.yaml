apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # The tests and the components of Kubernetes, which may do everything.
  - level: None
    userGroups: [system:masters]
  # The bodies tell a bind from a status message, and the release of a Lease from a renewal.
  - level: Request
    resources:
      - {group: kruntimes.io, resources: [runs/status]}
      - {group: coordination.k8s.io, resources: [leases]}
  - level: Metadata
