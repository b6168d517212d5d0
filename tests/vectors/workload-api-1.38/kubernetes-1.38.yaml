# Verdicts of kube-apiserver 1.38.0-rc.0 on kubernetes-1.38 cases.  Written by verdicts.py; every value is the server's answer.
# object: as sent, without apiVersion (= group scheduling.k8s.io, `version`) and namespace.  operation update and status:
# `old` is created first, `object` is the stored old with the change (so with the fields the server had filled in);
# its resourceVersion is that of the stored object unless resource_version says otherwise (stale: the object was updated between).
# UID stands for the uid of the stored object.  setup: objects created before.  body_kind, body_version: kind and apiVersion in the body where they differ from the path.
# read_version: the object is read back in this version for `stored`.
# also: further versions with the same answer.  gates: the feature gates that were on; all five workload gates if absent.
# reason: Status.reason.  causes: Status.details.causes without messages.  stored: values in the answer, null = absent.
- id: v138-podgroup-gang-all
  behaviour: 'PodGroup: gang with mode all'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 2
      disruptionMode:
        all: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.disruptionMode:
      all: {}
- id: v138-podgroup-gang-single
  behaviour: 'PodGroup: gang with mode single'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 2
      disruptionMode:
        single: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.disruptionMode:
      single: {}
- id: v138-leaf-gang-single
  behaviour: 'leaf template: gang with mode single'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: workers
        schedulingPolicy:
          gang:
            minCount: 2
        disruptionMode:
          single: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-leaf-gang-unset
  behaviour: 'leaf template: gang with mode unset'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: workers
        schedulingPolicy:
          gang:
            minCount: 2
  verdict: accepted
  code: 201
  causes: []
- id: v138-podgroup-basic-all
  behaviour: 'PodGroup: basic with mode all'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        basic: {}
      disruptionMode:
        all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.disruptionMode
    reason: FieldValueInvalid
- id: v138-podgroup-basic-unset
  behaviour: 'PodGroup: basic with mode unset'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        basic: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.disruptionMode:
      single: {}
- id: v138-leaf-basic-unset
  behaviour: 'leaf template: basic with mode unset'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: workers
        schedulingPolicy:
          basic: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-composite-gang-all
  behaviour: 'CompositePodGroup: gang with mode all'
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 1
      disruptionMode:
        all: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.disruptionMode:
      all: {}
- id: v138-composite-gang-single
  behaviour: 'CompositePodGroup: gang with mode single'
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 1
      disruptionMode:
        single: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.disruptionMode:
      single: {}
- id: v138-composite-template-gang-single
  behaviour: 'composite template: gang with mode single'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
        disruptionMode:
          single: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-composite-gang-unset
  behaviour: 'CompositePodGroup: gang with mode unset'
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 1
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.disruptionMode:
      single: {}
- id: v138-composite-template-gang-unset
  behaviour: 'composite template: gang with mode unset'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
  verdict: accepted
  code: 201
  causes: []
- id: v138-composite-template-basic-all
  behaviour: 'composite template: basic with mode all'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
          disruptionMode:
            all: {}
        disruptionMode:
          all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
- id: v138-composite-basic-single
  behaviour: 'CompositePodGroup: basic with mode single'
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.disruptionMode:
      single: {}
- id: v138-composite-template-basic-single
  behaviour: 'composite template: basic with mode single'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
        disruptionMode:
          single: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-composite-template-basic-unset
  behaviour: 'composite template: basic with mode unset'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
  verdict: accepted
  code: 201
  causes: []
- id: v138-podgroup-all-policy-none
  behaviour: mode all with a broken policy (none)
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy: {}
      disruptionMode:
        all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.disruptionMode
    reason: FieldValueInvalid
  - field: spec.schedulingPolicy
    reason: FieldValueInvalid
- id: v138-leaf-all-policy-none
  behaviour: 'leaf template: mode all with a broken policy (none)'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: workers
        schedulingPolicy: {}
        disruptionMode:
          all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.podGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
  - field: spec.podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-podgroup-all-policy-both
  behaviour: mode all with a broken policy (both)
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        basic: {}
        gang:
          minCount: 1
      disruptionMode:
        all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.schedulingPolicy
    reason: FieldValueInvalid
- id: v138-podgroup-all-policy-null
  behaviour: mode all with a broken policy (null)
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang: null
      disruptionMode:
        all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.disruptionMode
    reason: FieldValueInvalid
  - field: spec.schedulingPolicy
    reason: FieldValueInvalid
- id: v138-leaf-all-policy-null
  behaviour: 'leaf template: mode all with a broken policy (null)'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: workers
        schedulingPolicy:
          gang: null
        disruptionMode:
          all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.podGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
  - field: spec.podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-podgroup-basic-mode-both
  behaviour: a basic group with a broken mode (both)
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
        all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.disruptionMode
    reason: FieldValueInvalid
  - field: spec.disruptionMode
    reason: FieldValueInvalid
- id: v138-podgroup-basic-mode-null
  behaviour: a basic group with a broken mode (null)
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        basic: {}
      disruptionMode:
        all: null
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.disruptionMode
    reason: FieldValueInvalid
- id: v138-leaf-all-policy-missing
  behaviour: 'leaf template: mode all without a policy'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: workers
        disruptionMode:
          all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.podGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
  - field: spec.podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-gang-over-gang-composite
  behaviour: composite gang over a gang composite
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
  verdict: accepted
  code: 201
  causes: []
- id: v138-gang-over-basic-composite
  behaviour: composite gang over a basic composite
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            basic: {}
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].compositePodGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-basic-over-gang-leaf
  behaviour: composite basic over a gang leaf
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 2
  verdict: accepted
  code: 201
  causes: []
- id: v138-basic-over-gang-composite
  behaviour: composite basic over a gang composite
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
  verdict: accepted
  code: 201
  causes: []
- id: v138-basic-over-basic-composite
  behaviour: composite basic over a basic composite
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            basic: {}
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
  verdict: accepted
  code: 201
  causes: []
- id: v138-mode-all-over-all-composite
  behaviour: composite in mode all over a composite in mode all
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
            disruptionMode:
              all: {}
          disruptionMode:
            all: {}
        disruptionMode:
          all: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-mode-all-over-single-composite
  behaviour: composite in mode all over a composite in mode single
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
            disruptionMode:
              all: {}
          disruptionMode:
            single: {}
        disruptionMode:
          all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].compositePodGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
- id: v138-mode-all-over-unset-composite
  behaviour: composite in mode all over a composite in mode unset
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
            disruptionMode:
              all: {}
        disruptionMode:
          all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].compositePodGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
- id: v138-mode-single-over-all-leaf
  behaviour: composite in mode single over a leaf in mode all
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
          disruptionMode:
            all: {}
        disruptionMode:
          single: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-mode-single-over-single-leaf
  behaviour: composite in mode single over a leaf in mode single
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
          disruptionMode:
            single: {}
        disruptionMode:
          single: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-mode-single-over-single-composite
  behaviour: composite in mode single over a composite in mode single
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
            disruptionMode:
              all: {}
          disruptionMode:
            single: {}
        disruptionMode:
          single: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-mode-unset-over-all-leaf
  behaviour: composite in mode unset over a leaf in mode all
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
          disruptionMode:
            all: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-mode-unset-over-single-composite
  behaviour: composite in mode unset over a composite in mode single
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
            disruptionMode:
              all: {}
          disruptionMode:
            single: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-mode-unset-over-unset-composite
  behaviour: composite in mode unset over a composite in mode unset
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              gang:
                minCount: 4
            disruptionMode:
              all: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-basic-over-gang-over-basic-leaf
  behaviour: the error is two levels down
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        compositePodGroupTemplates:
        - name: d
          schedulingPolicy:
            gang:
              minGroupCount: 1
          podGroupTemplates:
          - name: a
            schedulingPolicy:
              basic: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].compositePodGroupTemplates[0].podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-gang-over-two-basic
  behaviour: 'two basic children: two reports'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            basic: {}
        - name: b
          schedulingPolicy:
            basic: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[1].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-gang-over-mixed
  behaviour: one basic child of three
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
        - name: b
          schedulingPolicy:
            basic: {}
        - name: d
          schedulingPolicy:
            gang:
              minCount: 4
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[1].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-gang-and-all-over-basic-single
  behaviour: both rules at one child
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            basic: {}
          disruptionMode:
            single: {}
        disruptionMode:
          all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-gang-over-broken-leaf
  behaviour: a broken policy of the child under a gang
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-gang-over-missing-policy
  behaviour: no policy of the child under a gang
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-broken-over-basic
  behaviour: a broken policy of the parent
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy: {}
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            basic: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].schedulingPolicy
    reason: FieldValueInvalid
- id: v138-all-over-broken-mode
  behaviour: a broken mode of the child under all
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
          disruptionMode: {}
        disruptionMode:
          all: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
  - field: spec.compositePodGroupTemplates[0].podGroupTemplates[0].disruptionMode
    reason: FieldValueInvalid
- id: v138-preemption-same
  behaviour: the same preemptionPolicy everywhere
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: a
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: Never
      - name: b
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: Never
  verdict: accepted
  code: 201
  causes: []
- id: v138-preemption-differ
  behaviour: two preemptionPolicies
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: a
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: Never
      - name: b
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: PreemptLowerPriority
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec
    reason: FieldValueInvalid
- id: v138-preemption-one-unset
  behaviour: one unset
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: a
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: Never
      - name: b
        schedulingPolicy:
          gang:
            minCount: 4
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec
    reason: FieldValueInvalid
- id: v138-preemption-parent-child
  behaviour: parent and child differ
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
          preemptionPolicy: PreemptLowerPriority
        preemptionPolicy: Never
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec
    reason: FieldValueInvalid
- id: v138-preemption-two-trees
  behaviour: two trees differ
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          basic: {}
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
          preemptionPolicy: Never
        preemptionPolicy: Never
      - name: d
        schedulingPolicy:
          basic: {}
        podGroupTemplates:
        - name: b
          schedulingPolicy:
            gang:
              minCount: 4
          preemptionPolicy: PreemptLowerPriority
        preemptionPolicy: PreemptLowerPriority
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec
    reason: FieldValueInvalid
- id: v138-preemption-and-class-differ
  behaviour: 'class and preemptionPolicy differ: reports'
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: a
        schedulingPolicy:
          gang:
            minCount: 4
        priorityClassName: x
        preemptionPolicy: Never
      - name: b
        schedulingPolicy:
          gang:
            minCount: 4
        priorityClassName: y
        preemptionPolicy: PreemptLowerPriority
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec
    reason: FieldValueInvalid
- id: v138-preemption-three
  behaviour: three values give how many reports
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: a
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: Never
      - name: b
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: PreemptLowerPriority
      - name: d
        schedulingPolicy:
          gang:
            minCount: 4
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec
    reason: FieldValueInvalid
- id: v138-preemption-update-one
  behaviour: one changed on update
  operation: update
  version: v1beta1
  also:
  - v1alpha3
  old:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: a
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: Never
      - name: b
        schedulingPolicy:
          gang:
            minCount: 4
        preemptionPolicy: Never
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: a
        schedulingPolicy:
          gang:
            minCount: 4
        schedulingConstraints: null
        preemptionPolicy: PreemptLowerPriority
      - name: b
        schedulingPolicy:
          gang:
            minCount: 4
        schedulingConstraints: null
        preemptionPolicy: Never
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.podGroupTemplates[0].preemptionPolicy
    reason: FieldValueInvalid
- id: v138-update-min-count
  behaviour: minCount of the child of a gang
  operation: update
  version: v1beta1
  also:
  - v1alpha3
  old:
    kind: Workload
    metadata:
      name: training
    spec:
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 4
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates: null
      compositePodGroupTemplates:
      - name: c
        schedulingPolicy:
          gang:
            minGroupCount: 1
        podGroupTemplates:
        - name: a
          schedulingPolicy:
            gang:
              minCount: 3
          schedulingConstraints: null
  verdict: accepted
  code: 200
  causes: []
- id: v138-composite-update-up
  behaviour: 'CompositePodGroup: minGroupCount up'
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
          minGroupCount: 3
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: accepted
  code: 200
  causes: []
  stored:
    spec.schedulingPolicy:
      gang:
        minGroupCount: 3
    metadata.generation: null
- id: v138-composite-update-down
  behaviour: 'CompositePodGroup: minGroupCount down'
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
  stored:
    spec.schedulingPolicy:
      gang:
        minGroupCount: 1
    metadata.generation: null
- id: v138-composite-update-negative
  behaviour: 'CompositePodGroup: minGroupCount -1'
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
          minGroupCount: -1
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.schedulingPolicy.gang.minGroupCount
    reason: FieldValueInvalid
- id: v138-composite-update-to-basic
  behaviour: 'CompositePodGroup: gang to basic'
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
  - field: spec.schedulingPolicy.basic
    reason: FieldValueInvalid
  - field: spec.schedulingPolicy.gang
    reason: FieldValueInvalid
- id: v138-composite-update-mode
  behaviour: 'CompositePodGroup: the mode'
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
        all: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.disruptionMode
    reason: FieldValueInvalid
- id: v138-composite-update-labels
  behaviour: 'CompositePodGroup: labels'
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
      labels:
        a: b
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
  stored:
    metadata.finalizers:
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
- id: v138-composite-read-alpha
  behaviour: written as v1beta1, read as v1alpha3
  operation: create
  version: v1beta1
  read_version: v1alpha3
  object:
    kind: CompositePodGroup
    metadata:
      name: ra
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        gang:
          minGroupCount: 2
  verdict: accepted
  code: 201
  causes: []
  stored:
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
    apiVersion: scheduling.k8s.io/v1alpha3
- id: v138-composite-parent-without-ref
  behaviour: a parent without workloadRef
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      schedulingPolicy:
        basic: {}
      parentCompositePodGroupName: p
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.workloadRef
    reason: FieldValueRequired
- id: v138-podgroup-parent
  behaviour: a PodGroup with a parent and a workloadRef
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      parentCompositePodGroupName: p
      workloadRef:
        workloadName: training
        templateName: workers
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      parentCompositePodGroupName: p
      workloadRef:
        workloadName: training
        templateName: workers
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
- id: v138-podgroup-status-error
  behaviour: reason PodGroupError
  operation: status
  version: v1beta1
  also:
  - v1alpha3
  old:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
  object:
    kind: PodGroup
    metadata:
      name: workers-0
      finalizers:
      - scheduling.k8s.io/podgroup-protection
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status:
      conditions:
      - type: PodGroupInitiallyScheduled
        status: 'False'
        reason: PodGroupError
        message: ''
        lastTransitionTime: '2026-01-01T00:00:00Z'
  verdict: accepted
  code: 200
  causes: []
  stored:
    status:
      conditions:
      - type: PodGroupInitiallyScheduled
        status: 'False'
        lastTransitionTime: '2026-01-01T00:00:00Z'
        reason: PodGroupError
        message: ''
- id: v138-podgroup-priority-over
  behaviour: 1000000001 without a class
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priority: 1000000001
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-podgroup-system-class
  behaviour: a system class
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priorityClassName: system-node-critical
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priorityClassName: system-node-critical
      priority: 2000001000
      preemptionPolicy: PreemptLowerPriority
- id: v138-podgroup-system-cluster-class
  behaviour: the other system class
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priorityClassName: system-cluster-critical
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priorityClassName: system-cluster-critical
      priority: 2000000000
      preemptionPolicy: PreemptLowerPriority
- id: v138-podgroup-no-class
  behaviour: no class at all
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priority: 0
      preemptionPolicy: PreemptLowerPriority
- id: v138-podgroup-class-never-agree
  behaviour: class and group say Never
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priorityClassName: never-138
      preemptionPolicy: Never
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priorityClassName: never-138
      priority: 700
      preemptionPolicy: Never
- id: v138-podgroup-class-never-differ
  behaviour: class Never, group PreemptLowerPriority
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priorityClassName: never-138
      preemptionPolicy: PreemptLowerPriority
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-podgroup-class-bad-policy
  behaviour: an unknown policy beside a class
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priorityClassName: never-138
      preemptionPolicy: Sometimes
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-podgroup-default
  behaviour: a global default class
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: default-138
    value: 50
    globalDefault: true
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priorityClassName: default-138
      priority: 50
      preemptionPolicy: PreemptLowerPriority
- id: v138-podgroup-default-never-differ
  behaviour: global default Never, group PreemptLowerPriority
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: gnever-138
    value: 60
    globalDefault: true
    preemptionPolicy: Never
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      preemptionPolicy: PreemptLowerPriority
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-podgroup-default-never-agree
  behaviour: global default Never, group Never
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: gnever-138
    value: 60
    globalDefault: true
    preemptionPolicy: Never
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      preemptionPolicy: Never
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priorityClassName: gnever-138
      priority: 60
      preemptionPolicy: Never
- id: v138-podgroup-policy-no-class
  behaviour: Never without any class
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      preemptionPolicy: Never
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-podgroup-class-and-wrong-priority
  behaviour: class and another number
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priorityClassName: never-138
      priority: 701
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-podgroup-update-policy-out
  behaviour: preemptionPolicy left out on update
  operation: update
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  old:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priorityClassName: never-138
  object:
    kind: PodGroup
    metadata:
      name: workers-0
      finalizers:
      - scheduling.k8s.io/podgroup-protection
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priorityClassName: never-138
      priority: 700
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.preemptionPolicy
    reason: FieldValueInvalid
- id: v138-podgroup-update-policy
  behaviour: preemptionPolicy changed
  operation: update
  version: v1beta1
  also:
  - v1alpha3
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  old:
    kind: PodGroup
    metadata:
      name: workers-0
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      priorityClassName: never-138
  object:
    kind: PodGroup
    metadata:
      name: workers-0
      finalizers:
      - scheduling.k8s.io/podgroup-protection
    spec:
      schedulingPolicy:
        gang:
          minCount: 4
      disruptionMode:
        single: {}
      priorityClassName: never-138
      priority: 700
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.preemptionPolicy
    reason: FieldValueInvalid
- id: v138-composite-priority-over
  behaviour: 1000000001 without a class
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priority: 1000000001
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-composite-system-class
  behaviour: a system class
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: system-node-critical
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
      priorityClassName: system-node-critical
      priority: 2000001000
      preemptionPolicy: PreemptLowerPriority
- id: v138-composite-system-cluster-class
  behaviour: the other system class
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: system-cluster-critical
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
      priorityClassName: system-cluster-critical
      priority: 2000000000
      preemptionPolicy: PreemptLowerPriority
- id: v138-composite-no-class
  behaviour: no class at all
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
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
- id: v138-composite-class-unknown
  behaviour: a class that does not exist
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: nowhere
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-composite-class-never
  behaviour: the class says Never, the group nothing
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: never-138
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
      priorityClassName: never-138
      priority: 700
      preemptionPolicy: Never
- id: v138-composite-class-never-agree
  behaviour: class and group say Never
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: never-138
      preemptionPolicy: Never
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
      priorityClassName: never-138
      priority: 700
      preemptionPolicy: Never
- id: v138-composite-class-lower-differ
  behaviour: class PreemptLowerPriority, group Never
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: low-138
    value: 5
    preemptionPolicy: PreemptLowerPriority
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: low-138
      preemptionPolicy: Never
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-composite-class-bad-policy
  behaviour: an unknown policy beside a class
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: never-138
      preemptionPolicy: Sometimes
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-composite-default
  behaviour: a global default class
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: default-138
    value: 50
    globalDefault: true
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
      priorityClassName: default-138
      priority: 50
      preemptionPolicy: PreemptLowerPriority
- id: v138-composite-default-never
  behaviour: a global default class that says Never
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: gnever-138
    value: 60
    globalDefault: true
    preemptionPolicy: Never
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
      priorityClassName: gnever-138
      priority: 60
      preemptionPolicy: Never
- id: v138-composite-default-never-differ
  behaviour: global default Never, group PreemptLowerPriority
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: gnever-138
    value: 60
    globalDefault: true
    preemptionPolicy: Never
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      preemptionPolicy: PreemptLowerPriority
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-composite-class-and-priority
  behaviour: class and the right number
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: never-138
      priority: 700
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      disruptionMode:
        single: {}
      priorityClassName: never-138
      priority: 700
      preemptionPolicy: Never
- id: v138-composite-class-and-wrong-priority
  behaviour: class and another number
  operation: create
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
  object:
    kind: CompositePodGroup
    metadata:
      name: root-0
    spec:
      workloadRef:
        workloadName: training
        templateName: root
      schedulingPolicy:
        basic: {}
      priorityClassName: never-138
      priority: 701
  verdict: rejected
  code: 403
  reason: Forbidden
  causes: []
- id: v138-composite-update-policy-out
  behaviour: preemptionPolicy left out on update
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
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
      priorityClassName: never-138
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
      priorityClassName: never-138
      priority: 700
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.preemptionPolicy
    reason: FieldValueInvalid
- id: v138-composite-update-policy
  behaviour: preemptionPolicy changed
  operation: update
  version: v1alpha3
  also:
  - v1beta1
  setup:
  - kind: PriorityClass
    metadata:
      name: never-138
    value: 700
    preemptionPolicy: Never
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
      priorityClassName: never-138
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
      priorityClassName: never-138
      priority: 700
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.preemptionPolicy
    reason: FieldValueInvalid
- id: v138-composite-update-mode-out
  behaviour: disruptionMode left out on update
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
      priority: 0
      preemptionPolicy: PreemptLowerPriority
    status: {}
  verdict: accepted
  code: 200
  causes: []
- id: v138-leaf-priority-1000000000
  behaviour: a template with priority 1000000000
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: workers
        schedulingPolicy:
          gang:
            minCount: 4
        priority: 1000000000
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.podGroupTemplates.0.priority: 1000000000
- id: v138-leaf-priority-1000000001
  behaviour: a template with priority 1000000001
  operation: create
  version: v1beta1
  also:
  - v1alpha3
  object:
    kind: Workload
    metadata:
      name: training
    spec:
      podGroupTemplates:
      - name: workers
        schedulingPolicy:
          gang:
            minCount: 4
        priority: 1000000001
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.podGroupTemplates.0.priority: 1000000001
- id: v138-job-scheduling
  behaviour: a Job with scheduling
  operation: create
  version: v1beta1
  object:
    kind: Job
    metadata:
      name: job-0
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
      scheduling:
        schedulingPolicy:
          gang:
            minCount: 1
  verdict: accepted
  code: 201
  causes: []
  stored:
    spec.scheduling:
      schedulingPolicy:
        gang:
          minCount: 1
- id: v138-job-scheduling-empty
  behaviour: a Job with an empty scheduling
  operation: create
  version: v1beta1
  object:
    kind: Job
    metadata:
      name: job-0
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
      scheduling: {}
  verdict: accepted
  code: 201
  causes: []
- id: v138-job-scheduling-annotations-both
  behaviour: 'scheduling with delegation annotations: both'
  operation: create
  version: v1beta1
  object:
    kind: Job
    metadata:
      name: job-0
      annotations:
        scheduling.k8s.io/workload-name: w
        scheduling.k8s.io/group-template-name: t
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
      scheduling:
        schedulingPolicy:
          gang:
            minCount: 1
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.scheduling
    reason: FieldValueInvalid
- id: v138-job-annotations-workload-only
  behaviour: 'delegation annotations: workload-only'
  operation: create
  version: v1beta1
  object:
    kind: Job
    metadata:
      name: job-0
      annotations:
        scheduling.k8s.io/workload-name: w
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: metadata.annotations[scheduling.k8s.io/group-template-name]
    reason: FieldValueRequired
- id: v138-job-scheduling-annotations-template-only
  behaviour: 'scheduling with delegation annotations: template-only'
  operation: create
  version: v1beta1
  object:
    kind: Job
    metadata:
      name: job-0
      annotations:
        scheduling.k8s.io/group-template-name: t
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
      scheduling:
        schedulingPolicy:
          gang:
            minCount: 1
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: metadata.annotations[scheduling.k8s.io/workload-name]
    reason: FieldValueRequired
  - field: spec.scheduling
    reason: FieldValueInvalid
- id: v138-job-annotations-empty-workload
  behaviour: 'delegation annotations: empty-workload'
  operation: create
  version: v1beta1
  object:
    kind: Job
    metadata:
      name: job-0
      annotations:
        scheduling.k8s.io/workload-name: ''
        scheduling.k8s.io/group-template-name: t
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: metadata.annotations[scheduling.k8s.io/workload-name]
    reason: FieldValueRequired
- id: v138-job-annotations-parent
  behaviour: 'delegation annotations: parent'
  operation: create
  version: v1beta1
  object:
    kind: Job
    metadata:
      name: job-0
      annotations:
        scheduling.k8s.io/workload-name: w
        scheduling.k8s.io/group-template-name: t
        scheduling.k8s.io/parent-compositepodgroup: p
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
  verdict: accepted
  code: 201
  causes: []
- id: v138-job-scheduling-and-group
  behaviour: scheduling and a schedulingGroup in the template
  operation: create
  version: v1beta1
  object:
    kind: Job
    metadata:
      name: job-0
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
          schedulingGroup:
            podGroupName: g
      scheduling:
        schedulingPolicy:
          gang:
            minCount: 1
  verdict: rejected
  code: 422
  reason: Invalid
  causes:
  - field: spec.scheduling
    reason: FieldValueInvalid
