"""The manifest reader that the linter, the SDK and the server share.

It accepts what kubectl accepts, resolves scalars as kubectl does, and reports errors with their line. It must not
interpret objects.

Nothing is re-exported here, so that `exact` and `limits` can be imported without PyYAML, which is optional for the SDK.
"""
