"""The demo: simulated workers and kubelets for `--play`, and the console for `--show`."""
