"""The kinds, wired as the server wires them."""

from functools import partial

from berth_server.inspection.advice import PodAdvice
from berth_server.kinds.pod import kind

pod_kind = partial(kind.pod_kind, advice=PodAdvice())
