"""The Nodes of a cloud: several sizes, long names, many labels and images, attach limits, and some GPUs."""

from dataclasses import dataclass, field
from random import Random
from typing import Final

from testkit.builders import Json
from testkit.lived_in.objects import HOST, ZONE, conditions, digest, image_id, managed_by, stored
from testkit.objects.devices import DRIVER

DISK_DRIVER: Final = "disk.csi.example.com"
ATTACH_LIMIT: Final = 25
MAX_PODS: Final = 110
ZONES: Final = ("europe-central-1a", "europe-central-1b", "europe-central-1c")
GPUS_PER_NODE: Final = 8
_LISTED_IMAGES: Final = 50
"""A kubelet reports no more than this many."""


@dataclass(eq=False)
class Node:
    """A Node and what runs on it. CPU is in millicores, and memory in MiB."""

    number: int
    cpu: int
    memory: int
    used_cpu: int = 0
    used_memory: int = 0
    pods: int = 0
    disks: int = 0
    images: list[str] = field(default_factory=list)

    @classmethod
    def drawn(cls, number: int, random: Random) -> "Node":
        """Return an empty Node. What the system reserves differs a little, so hardly two Nodes are equal."""
        cores = random.choice((16, 32, 32, 48, 64))
        return cls(number, cores * 1000 - random.randrange(70, 260, 10), cores * 4096 - random.randint(1500, 4000))

    @property
    def name(self) -> str:
        return f"ip-10-{self.number % 97}-{self.number // 97}-{self.number % 251}.europe-central-1.compute.internal"

    @property
    def zone(self) -> str:
        return ZONES[self.number % len(ZONES)]

    @property
    def has_gpus(self) -> bool:
        return self.number % 4 == 0

    def objects(self, random: Random) -> list[Json]:
        """Build the Node, its CSINode and, if it has GPUs, its ResourceSlice."""
        labels = {HOST: self.name, ZONE: self.zone, "kubernetes.io/os": "linux"}
        labels |= {f"cloud.example.com/property-{key}": f"value-{self.number % key}" for key in range(1, 26)}
        resources = {"cpu": f"{self.cpu}m", "memory": f"{self.memory}Mi", "pods": str(MAX_PODS)}
        resources |= {"ephemeral-storage": "200Gi", "hugepages-2Mi": "0"}
        unused = [f"registry.example.com/finished/job-{job}:1" for job in random.sample(range(500), _LISTED_IMAGES)]
        status = {
            "allocatable": resources,
            "capacity": resources,
            "images": [listed_image(image) for image in [*dict.fromkeys(self.images), *unused][:_LISTED_IMAGES]],
            "conditions": conditions(MemoryPressure=False, DiskPressure=False, PIDPressure=False, Ready=True),
        }
        meta = {"labels": labels, "managedFields": [managed_by("kubelet", metadata={"labels": labels}, status=status)]}
        driver = {"name": DISK_DRIVER, "nodeID": self.name, "allocatable": {"count": ATTACH_LIMIT}}
        return [
            stored("Node", self.name, meta=meta, spec={}, status=status),
            stored("CSINode", self.name, spec={"drivers": [driver]}),
            *([self._gpus()] if self.has_gpus else []),
        ]

    def _gpus(self) -> Json:
        def gpu(index: int) -> Json:
            attributes = {
                "uuid": {"string": f"GPU-{digest(self.name, index)[:32]}"},
                "index": {"int": index},
                "model": {"string": f"model-{self.number % 3}"},
                "driverVersion": {"version": "580.65.6"},
            }
            return {"name": f"gpu-{index}", "attributes": attributes, "capacity": {"memory": {"value": "80Gi"}}}

        pool = {"name": self.name, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": DRIVER, "nodeName": self.name, "pool": pool, "devices": [*map(gpu, range(GPUS_PER_NODE))]}
        return stored("ResourceSlice", f"{self.name}-gpus", spec=spec)


def listed_image(image: str) -> Json:
    """Build an entry of a Node's `status.images`."""
    mebibytes = 20 + int(digest(image)[:2], 16)
    return {"names": [image_id(image), image], "sizeBytes": mebibytes * 2**20}
