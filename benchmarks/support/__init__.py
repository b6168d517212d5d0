"""What the benchmarks share: clocks, and clusters of a given size."""
