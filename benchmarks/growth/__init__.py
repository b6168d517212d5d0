"""Times each RPC and each verb of `berth` at a usual size, and at ten times that size: `make bench NAME=growth`.

`world.py` builds the clusters, `rows.py` has what is timed, and `site.py` what the rows share. They use only the SDK
and the command, so the same code can measure another release.
"""
