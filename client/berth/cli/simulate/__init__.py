"""`berth simulate`: tests what would fit. Other verbs also simulate, for the manifests of -f.

- `command`: parses the command line.
- `helm_upgrade`: reads a Helm release.
- `scenario`: makes the calls.
- `input_faults`: says no to a manifest that has room, but would not start.
- `cluster_changes`: turns options such as --add into changes to the cluster.
- `simulation_text`: words one result.
- `simulation_report`: words the report on all results.
- `simulation_sums`: the sums by workload in that report.
"""
