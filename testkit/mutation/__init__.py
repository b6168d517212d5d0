"""Draws mutants of a package at random, and reports those that no test notices. See docs/contributing/testing.md.

The operators of mutmut change function bodies, but no constants of modules and no default values. Each mutant lives
only in the memory of a forked process, which runs the tests that reach the changed line for up to 10 s of CPU time. A
failure counts only if that test passes without the mutant, and fails again with it.

`PACKAGE` and `TESTS` of `make mutants` take several folders or files. The defaults are all tests, 200 mutants and a new
seed. `SEED` repeats a draw for as long as the source stays the same.

Give a survivor a test of the behaviour that it breaks, or delete the code that it shows to be needless. Some survivors
change nothing, such as `None` for `False`. The share counts them as survivors too.

- `drawing` lists the changes that mutmut can make to the functions of a file, and draws some.
- `mutant` plants one change in the memory of a process. No file is ever changed.
- `forks` runs collected tests in a forked process, so that a mutant costs neither imports nor collection.
- `trial` chooses the tests for a mutant, and confirms a failure before it counts.
- `__main__` records which tests run which line, and prints the report.
"""
