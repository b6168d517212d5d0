"""Configurations with which Berth schedules Pods on a real API server."""

from berth_server.config.file import Config, GroupsConfig, PodsConfig, PreemptionConfig

SCHEDULER = "berth-pods"
SCHEDULING = Config(pods=PodsConfig("schedule", (SCHEDULER,)))
PREEMPTING = Config(pods=PodsConfig(mode="schedule"), preemption=PreemptionConfig(enabled=True))
WITH_POD_GROUPS = Config(pods=PodsConfig("schedule"), groups=GroupsConfig("v1beta1", "off"))
