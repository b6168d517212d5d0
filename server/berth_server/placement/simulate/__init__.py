"""What would happen if: changes and placements on a fork of the state. It must not change anything real."""
