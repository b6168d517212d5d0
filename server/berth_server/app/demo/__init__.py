"""The demo: simulated workers and kubelets for `--play`, and the console for `--show`.

- `play`: simulates kruntimes, which sends heartbeats and executes Runs.
- `kubelet`: simulates the kubelets, which start and end Pods.
- `console`, `console_groups`: print the tables and the changes of `--show`.
- `welcome`: prints the one screen of `--welcome`.
"""
