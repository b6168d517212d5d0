"""Finds, installs and prepares the programs that tests start.

- `cache`: locates the cache of programs that all checkouts share.
- `conda`: installs pinned packages of conda-forge into the cache.
- `needs`: finds an external program, or skips the test that needs the program.
- `ports`: chooses a port that stays free until a test's program listens on it.
- `prepare`: builds or installs the programs of `make test-all`.
- `pythons`: runs the fast tests on the other installed versions of Python.
"""
