"""The fast reader of YAML gives the result of the full parser, or gives up."""

import json
import os
from random import Random

import pytest
import yaml

from berth.manifests.block_yaml import UnusualError, block_value
from berth.manifests.faults import UnreadableError
from berth.manifests.yaml_values import yaml_value
from testkit.files import large_dump
from testkit.seeds import base_seed

ROUNDS = int(os.environ.get("BERTH_YAML_ROUNDS") or 1500)
TEXTS = (
    *("a", "b", "a b", "a: b", "a:b", "a:", "x #y", "no", "1", "1.0", "0x1", "1e3", ".", "...", ".inf", "", "~", "<<"),
    *("- a", "-", "--flag=1", "é", "it's", '"q"', "a\\b", "two\nlines\n", " lead", "\n\nx", "word " * 25, "{}", "*a"),
    *("f:spec", 'k:{"name":"c"}', 'k:{"a":"b"}: c', "2026-01-01T00:00:00Z", "http://a/b", "a\tb", "a,b"),
)
EDITS = ("", " ", "  ", "\n", "\n\n", "- ", ": ", "#", " #", "'", '"', "&x ", "*x", "|", "[", "? ", "\t", "a", "\n  a")


def random_value(rng, depth):
    match rng.randrange(4 if depth else 2):
        case 0:
            return rng.choice(TEXTS)
        case 1:
            return rng.choice((None, True, 7, -1.5, {}, [], "a", "b"))
        case 2:
            return [random_value(rng, depth - 1) for _ in range(rng.randint(1, 3))]
    keys = (rng.choice(TEXTS if rng.random() < 0.1 else "abcd") for _ in range(rng.randint(1, 3)))
    return {key: random_value(rng, depth - 1) for key in keys}


@pytest.mark.costly
def test_equal_to_the_full_parser():
    """The texts are printed values, half of them with random edits."""
    rng, read = Random(base_seed()), 0
    for _ in range(ROUNDS):
        value = {"a": random_value(rng, 3), "b": random_value(rng, 2)}
        text = yaml.dump(rng.choice((value, [value])), Dumper=yaml.CSafeDumper, allow_unicode=True)
        for _ in range(rng.choice((0, 0, 1, 2))):
            at = rng.randrange(len(text))
            text = text[:at] + rng.choice(EDITS) + text[at + rng.randint(0, 2) :]
        try:
            got = block_value(text)
        except UnusualError:
            continue
        try:
            want = yaml_value(text)
        except UnreadableError as error:
            pytest.fail(f"accepted {text!r}: {error}")
        assert json.dumps(got) == json.dumps(want), repr(text)
        read += 1
    assert read > ROUNDS / 4


def test_it_reads_what_kubectl_prints():
    pod = list(large_dump.objects(1))[1]
    pod["metadata"]["managedFields"] = [{"fieldsV1": {"f:spec": {'k:{"name":"main"}': {".": {}}}}}]
    pod["metadata"]["annotations"] = {"applied": '{"kind": "Pod"}\n', "message": "0/3 nodes: word " * 20}
    assert block_value(yaml.safe_dump([pod])) == [pod]
