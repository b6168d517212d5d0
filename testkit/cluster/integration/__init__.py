"""Runs Kubernetes' integration tests of its scheduler with Berth as the scheduler: `make test-integration`.

`source.py` copies the tests out of the Go module and applies `edits.py`, so that they call `go/swap`, which starts
Berth. `program.py` builds them, `runner.py` runs them, and `report.py` compares the results with `expectations.toml`.

A test is named `PACKAGE:TEST/SUBTEST`, such as `scheduler/podgroup:TestCPGScheduling/gang`. A *top-level test* is the
part before the subtest.
"""
