"""Draws mutants of a package at random, and reports those that no test notices. See docs/contributing/testing.md.

- `drawing` lists the changes that mutmut can make to the functions of a file, and draws some.
- `mutant` plants one change in the memory of a process. No file is ever changed.
- `forks` runs collected tests in a forked process, so that a mutant costs neither imports nor collection.
- `trial` chooses the tests for a mutant, and confirms a failure before it counts.
- `__main__` records which tests run which line, and prints the report.
"""
