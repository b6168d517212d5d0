"""Support code for tests and benchmarks: builders, fakes, oracles, real clusters, soaks and generators.

Beside its packages, the test kit has these modules:

- `background`: starts the tasks that nobody awaits, and fails the test if one dies.
- `builders`: builds Runs, Runtime Pods and workspaces, as JSON and as the server's values.
- `cli`: runs `berth` in the test's process, on a cluster file or against a server.
- `first_cases`: is a pytest plugin that runs only the first case of each table.
- `four_calls`: is a pytest plugin that drives each harness with the four calls in place of Plan.
- `harness`: runs the whole placement service step by step, on a virtual clock.
- `invariants`: checks CAP, ONE, SAME and LEAK on a harness.
- `kinds`: builds the kind for Pods with its advice, as the server does.
- `paths`: names the root of the checkout and the quickstart cluster.
- `pods`: builds stored Pods, Nodes and claims, and starts a harness that places Pods.
- `quickstart`: works out with the oracle where the Runs of the quickstart cluster go.
- `release`: names the last release, and exports its files.
- `sampling`: splits the cases of a long test between `make test` and `make test-all`.
- `seeds`: chooses the seed of a run.
"""
