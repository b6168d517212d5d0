"""A seeded cluster of any size whose objects are as large and as varied as those of a cluster in use."""
