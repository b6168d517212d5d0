"""The error for an invalid configuration."""

from berth.manifests.schema import SchemaError


class ConfigError(SchemaError):
    """The configuration is invalid."""
