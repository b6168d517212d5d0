# Verdicts of kube-apiserver 1.38.0-rc.0 on composite-update cases.  Written by verdicts.py; every value is the server's answer.
# object: as sent, without apiVersion (= group scheduling.k8s.io, `version`) and namespace.  operation update and status:
# `old` is created first, `object` is the stored old with the change (so with the fields the server had filled in);
# its resourceVersion is that of the stored object unless resource_version says otherwise (stale: the object was updated between).
# UID stands for the uid of the stored object.  setup: objects created before.  body_kind, body_version: kind and apiVersion in the body where they differ from the path.
# read_version: the object is read back in this version for `stored`.
# also: further versions with the same answer.  gates: the feature gates that were on; all five workload gates if absent.
# reason: Status.reason.  causes: Status.details.causes without messages.  stored: values in the answer, null = absent.
- id: composite-update-nothing
  behaviour: no change
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: accepted
  code: 200
  causes: []
- id: composite-update-min-group-count
  behaviour: 'minGroupCount may not change: reported on the policy'
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 1
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: accepted
  code: 200
  causes: []
- id: composite-update-policy-emptied
  behaviour: 'policy emptied: one report'
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy: {}
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.schedulingPolicy
    reason: FieldValueInvalid
  - field: spec.schedulingPolicy.gang
    reason: FieldValueInvalid
- id: composite-update-ref-removed
  behaviour: workloadRef removed
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      schedulingPolicy:
        gang:
          minGroupCount: 2
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.workloadRef
    reason: FieldValueInvalid
  - field: spec.workloadRef
    reason: FieldValueRequired
- id: composite-update-parent-removed
  behaviour: parent removed
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      parentCompositePodGroupName: x
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.parentCompositePodGroupName
    reason: FieldValueInvalid
- id: composite-update-key-added
  behaviour: constraints added
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
      schedulingConstraints:
        topology:
        - key: x
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.schedulingConstraints
    reason: FieldValueInvalid
- id: composite-update-priority
  behaviour: priority
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
      disruptionMode:
        single: {}
      priority: 1
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.priority
    reason: FieldValueInvalid
- id: composite-update-priority-removed
  behaviour: priority left out
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
      disruptionMode:
        single: {}
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.priority
    reason: FieldValueInvalid
- id: composite-update-class-added
  behaviour: class added
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  old:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
      finalizers:
      - scheduling.k8s.io/compositepodgroup-protection
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
      priorityClassName: x
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.priorityClassName
    reason: FieldValueInvalid
