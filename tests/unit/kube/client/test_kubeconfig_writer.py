"""Saving a token changes nothing else in the text of a kubeconfig."""

import json

import pytest
import yaml

from berth_server.kube.client.kubeconfig_writer import with_provider_settings

BLOCK = """\
# Zoë's clusters 🚢
unknown: [010, yes, 2026-01-01]
users:
- name: other
  user: {auth-provider: {config: {id-token: before}}}
- name: jane
  user:
    auth-provider:
      config:
        %s
        client-id: 'berth'   # stays
"""
JSON = json.dumps({"users": [{"name": "jane", "user": {"auth-provider": {"config": {"%s": 0}}}}]}, indent="\t")
JSON = JSON.replace('"%s": 0', '%s"client-id": "berth"')
NEW = "id-token: rotated"


@pytest.mark.parametrize(
    ("layout", "old", "token", "want"),
    [
        pytest.param(BLOCK, "id-token: before # why", "rotated", f"{NEW} # why", id="plain"),
        pytest.param(BLOCK, "id-token: 'before'", "rotated", NEW, id="quoted"),
        pytest.param(BLOCK, "id-token: >-\n          before", "rotated", NEW, id="folded"),
        pytest.param(BLOCK, "id-token:", "rotated", NEW, id="empty"),
        pytest.param(BLOCK, "a: b", "rotated", f"{NEW}\n        a: b", id="absent"),
        pytest.param(BLOCK, "id-token: before", "1: #x", 'id-token: "1: #x"', id="needs quotes"),
        pytest.param(BLOCK.replace("\n", "\r\n"), "a: b", "rotated", f"{NEW}\r\n        a: b", id="CRLF"),
        pytest.param(f"\ufeff{BLOCK}", "id-token: before", "rotated", NEW, id="byte order mark"),
        pytest.param(JSON, '"id-token": "before",', "rotated", '"id-token": "rotated",', id="JSON"),
        pytest.param(JSON, "", "rotated", '"id-token": "rotated", ', id="absent in JSON"),
    ],
)
def test_only_the_token_changes(layout, old, token, want):
    assert with_provider_settings((layout % old).encode(), "jane", {"id-token": token}).decode() == layout % want


@pytest.mark.parametrize(
    "content",
    [
        pytest.param((BLOCK % "id-token: before").encode("utf-16"), id="UTF-16"),
        pytest.param((BLOCK % "id-token: &a before" + "copy: *a").encode(), id="anchor"),
        pytest.param(b"a: &a {auth-provider: {config: {}}}\nusers: [{name: jane, user: {<<: *a}}]", id="merge key"),
    ],
)
def test_other_layouts_keep_their_data(content):
    want = yaml.safe_load(content)
    want["users"][-1]["user"]["auth-provider"]["config"]["id-token"] = "rotated"
    assert yaml.safe_load(with_provider_settings(content, "jane", {"id-token": "rotated"})) == want
