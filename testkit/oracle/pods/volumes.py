"""Node filters for bound claims: attach limits, volume node affinity and volume zones."""

from testkit.oracle.pods.world import Json, World, labels, name, term_selects

ZONE = "topology.kubernetes.io/zone"


def volumes_of(world: World, pod: Json) -> list[Json]:
    """Return the volumes that the claims of a Pod are bound to."""
    wanted = {
        one["persistentVolumeClaim"]["claimName"]
        for one in pod["spec"].get("volumes", [])
        if "persistentVolumeClaim" in one
    }
    bound = {
        claim["spec"]["volumeName"]
        for claim in world.claims
        if name(claim) in wanted and claim["metadata"]["namespace"] == pod["metadata"]["namespace"]
    }
    return [volume for volume in world.volumes if name(volume) in bound]


def volume_problem(world: World, pod: Json, node: Json) -> str:
    """Return the reason for the first volume rule that the Node violates, or ""."""
    mine = volumes_of(world, pod)
    if crowded(world, mine, node):
        return "TooManyVolumes"
    for volume in mine:
        required = volume["spec"].get("nodeAffinity", {}).get("required")
        if required is not None and not any(term_selects(term, node) for term in required["nodeSelectorTerms"]):
            return "VolumeNodeAffinity"
    for volume in mine:
        zones = labels(volume).get(ZONE)
        if zones is not None and ZONE in labels(node) and labels(node)[ZONE] not in zones.split("__"):
            return "VolumeZone"
    return ""


def crowded(world: World, mine: list[Json], node: Json) -> bool:
    """Whether attaching the Pod's new volumes would exceed a CSI driver's limit on the Node."""
    there = {handle(volume) for other in world.on(node) for volume in volumes_of(world, other)}
    new = {handle(volume) for volume in mine} - there
    for one in world.csi_nodes:
        for driver in one["spec"]["drivers"] or () if name(one) == name(node) else ():
            brought = sum(key[0] == driver["name"] for key in new)
            held = sum(key[0] == driver["name"] for key in there)
            if brought and brought + held > driver["allocatable"]["count"]:
                return True
    return False


def handle(volume: Json) -> tuple[str, str]:
    """Return a volume's CSI driver and volume handle."""
    return volume["spec"]["csi"]["driver"], volume["spec"]["csi"]["volumeHandle"]
