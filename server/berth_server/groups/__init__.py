"""Gang and topology-aware placement for trees of groups of any kind. Works on a Trial and never changes the state."""
