"""Deterministic names for templates and Pods, within the API's length limits.

The library generates the names of Workloads and groups, and the controller looks them up by those names.
"""

import hashlib

from berth.workload.validation.formats import MAX_LABEL, MAX_LONG_NAME

# The name of the root template of a job with roles. No role may have this name.
ROOT = "root"

_SUFFIX = "-pgt-0"


def template_name(job: str) -> str:
    """Return the template name for a job without roles. It is a DNS label: truncated, with dashes for dots."""
    return _cut(job.replace(".", "-"), MAX_LABEL - len(_SUFFIX)) + _SUFFIX


def pod_name(job: str, part: str, index: int) -> str:
    """Return the name of one Pod of a part."""
    return _with_hash(f"{job}-{part}", f"{job}/{part}") + f"-{index}"


def _with_hash(text: str, hashed: str) -> str:
    digest = hashlib.sha256(hashed.encode()).hexdigest()[:10]
    return f"{_cut(text, MAX_LONG_NAME - 20)}-{digest}"


def _cut(text: str, length: int) -> str:
    return text[:length].rstrip("-.")
