# A CI Workflow of kruntimes: one job, and then two at once. The steps of a job share a workspace.
apiVersion: kruntimes.io/v1alpha1
kind: WorkflowRun
metadata: {name: ci}
spec:
  jobs:
    build:
      runs-on: shell
      steps:
        - {name: compile, run: sleep 5 && touch app}
        - {name: package, run: cat app}
    test:
      runs-on: shell
      needs: [build]
      steps: [{name: unit, run: sleep 20}]
    lint:
      runs-on: shell
      needs: [build]
      steps: [{name: style, run: sleep 5}]
