"""Forecasts drains and upgrades by playing the models of the controllers on a fork. See docs/design/forecasts.md."""
