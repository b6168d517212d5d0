"""The Workload tree from the documentation, and the groups that a controller creates from it."""

import yaml

from berth.workload import CompositePodGroup, PodGroup, Workload, normalise
from testkit.workload.workload_corpus import FOLDERS

_FILE = FOLDERS["1.37"].parent / "workload-examples" / "composite.yaml"
_OBJECTS = [normalise(body) for body in yaml.safe_load_all(_FILE.read_text(encoding="utf-8"))]

(WORKLOAD,) = [item for item in _OBJECTS if isinstance(item, Workload)]
WANTED_GROUPS = [item for item in _OBJECTS if isinstance(item, PodGroup | CompositePodGroup)]
