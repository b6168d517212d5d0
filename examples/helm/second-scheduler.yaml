# The set-up "Dedicated Nodes", for the Pods with `schedulerName: berth`. See docs/tasks/choose-a-setup.md.
# Give those Pods Nodes of their own: on a shared Node, Berth and kube-scheduler can both take the same capacity.
kinds:
  pod: {mode: schedule}
  run: {mode: "off"}

# Berth's Pods go only to Nodes with the label dedicated=berth. Answers about other Pods use the profile `default`.
# Helm replaces a list whole, so a later values file that sets `config.profiles` must repeat both.
config:
  profiles:
    - name: default
    - name: dedicated
      schedulerNames: [berth]
      plugins:
        NodeAffinity:
          arguments:
            addedAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                nodeSelectorTerms:
                  - matchExpressions: [{key: dedicated, operator: In, values: [berth]}]
