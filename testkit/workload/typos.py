"""Misspells words, and has valid objects in which a test can misspell a field."""

import string
from collections.abc import Iterator

from testkit.workload.objects import pod_group, workload

WORKLOAD = {**workload(), "apiVersion": "scheduling.k8s.io/v1beta1"}
POD_GROUP = {**pod_group(), "apiVersion": "scheduling.k8s.io/v1alpha3"}


def typos(word: str) -> Iterator[str]:
    """Yield every variant of `word` with one letter deleted, inserted, replaced or transposed."""
    letters = string.ascii_letters + string.digits + "./-_ "
    yield from {
        *(word[:at] + word[at + 1 :] for at in range(len(word))),
        *(word[:at] + letter + word[at:] for at in range(len(word) + 1) for letter in letters),
        *(word[:at] + letter + word[at + 1 :] for at in range(len(word)) for letter in letters),
        *(word[:at] + word[at : at + 2][::-1] + word[at + 2 :] for at in range(len(word) - 1)),
    } - {word}
