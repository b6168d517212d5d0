"""Steps and observations for tests of groups on a harness. The builders are in `testkit.groups.group_objects`."""
