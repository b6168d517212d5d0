"""Judges the forecasts of upgrades and drains by what the real controllers and kube-scheduler do."""
