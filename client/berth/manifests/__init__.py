"""The manifest reader that the linter, the SDK and the server share.

It accepts what kubectl accepts, resolves scalars as kubectl does, and reports errors with their line. It must not
interpret objects. Nothing is re-exported here, because PyYAML is optional for the SDK and only `exact` works without
it.
"""
