"""Selects the YAML parser: libyaml if PyYAML was built with it, else PyYAML's slower pure-Python parser."""

try:
    from yaml import CSafeLoader as Parser
except ImportError:  # pragma: no cover - depends on the wheel
    from yaml import SafeLoader as Parser  # type: ignore[assignment]

__all__ = ["Parser"]
