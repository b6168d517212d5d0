"""The demo: simulated workers and kubelets for `--play`, and the console for `--show`.

- `play`: simulates kruntimes, which sends heartbeats and executes Runs.
- `kubelet`: simulates the kubelets, which start and end Pods.
- `console`: prints the tables of `--show`, and then the changes.
- `commands`: builds the commands that the demo suggests.
- `welcome`: prints the one screen of `--welcome`.
"""
