"""Which group APIs are watched, depending on the cluster source and the configuration."""

import pytest

from berth_server.app.components import groups_of
from berth_server.config.loading import parse_config
from berth_server.config.resolve import resolve


@pytest.mark.parametrize(
    ("cluster", "config", "want"),
    [
        pytest.param("kubernetes", "", [], id="off on a real cluster"),
        pytest.param("a.yaml", "", ["v1beta1/podgroups", "v1beta1/compositepodgroups"], id="read from files"),
        pytest.param("a.yaml", "groups: {podGroup: off}", [], id="no composites without PodGroups"),
        pytest.param("kubernetes", "groups: {podGroup: v1alpha3}", ["v1alpha3/podgroups"], id="one kind alone"),
        pytest.param(
            "kubernetes",
            "groups: {podGroup: v1beta1, compositePodGroup: v1alpha3}",
            ["v1beta1/podgroups", "v1alpha3/compositepodgroups"],
            id="each in its version",
        ),
    ],
)
def test_groups(cluster: str, config: str, want: list[str]) -> None:
    """A live cluster's group APIs are watched only if configured. For files they are on by default."""
    settings, _ = resolve({"cluster": cluster}, {})
    paths = [each.api.path() for each in groups_of(settings, parse_config(config))]
    assert [path.removeprefix("/apis/scheduling.k8s.io/") for path in paths] == want
