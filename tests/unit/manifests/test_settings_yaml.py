"""The errors of the loader that reads the configuration, kubeconfigs and the command line's settings."""

import pytest
import yaml

from berth.manifests.parser import Parser
from berth.manifests.settings_yaml import check_size


@pytest.mark.parametrize("parser", [Parser, yaml.SafeLoader], ids=["libyaml", "python"])
@pytest.mark.parametrize(
    ("data", "want"),
    [
        pytest.param("a:\n\tb: 1\n", "found a tab; use spaces instead", id="tab"),
        pytest.param("\ufeffü:\r\n\tb: 1\r\n".encode(), "found a tab; use spaces instead", id="tab-in-bytes"),
        pytest.param("a: `b`\n", "found '`' at the start of a value; put the value in quotes", id="reserved"),
    ],
)
def test_a_stray_character_is_named(parser, data, want):
    with pytest.raises(yaml.MarkedYAMLError) as raised:
        check_size(data, parser)
    assert raised.value.problem == want
