"""`berth simulate`: tests what would fit. Other verbs also simulate, for the manifests of -f.

- `command`: parses the command line.
- `candidate_specs`: parses the arguments that describe candidates.
- `helm_upgrade`: reads a Helm release.
- `scenario`: makes the calls.
- `cluster_changes`: builds the changes to the cluster.
- `fewest_added`: searches for the count that `auto` stands for.
- `simulation_text`: words one result.
- `simulation_report`: words the report on all results.
- `simulation_sums`: the sums by workload in that report.
- `simulation_summary`: the last line of that report.
"""
