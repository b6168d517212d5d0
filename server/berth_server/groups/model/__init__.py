"""Group objects, the trees that they form, and the outcome of an evaluation."""
