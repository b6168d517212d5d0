"""The living example: simulated workers and kubelets, and the console of `--show`."""
