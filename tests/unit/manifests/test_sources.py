"""Folders, archives and gzip files, and the limits on their size."""

import bz2
import gzip
import io
import tracemalloc

import pytest

from berth.manifests import limits, sources
from berth.manifests.sources import File, files
from testkit.files.archives import problems, source, tar, tgz, zipped

MEMBERS = {"b/a.json": b"one", "b/c.yaml.gz": gzip.compress(b"two"), "b/logs.txt": b"log", "b/._a.json": b"macOS"}
LEAVE_OUT = "; leave out the objects that Berth does not need"


@pytest.mark.parametrize("pack", [None, tar, tgz, zipped])
def test_members(tmp_path, pack):
    path, skipped = source(tmp_path, pack, MEMBERS), []
    want = [File(f"{path}/b/a.json", b"one", is_member=True), File(f"{path}/b/c.yaml.gz", b"two", is_member=True)]
    assert list(files(path, None, skip=skipped.append)) == want
    assert skipped == [f"{path}/b/logs.txt"]


@pytest.mark.parametrize("pack", [tar, tgz, zipped])
def test_an_archive_on_stdin(pack):
    assert [each.data for each in files("-", io.BytesIO(pack(MEMBERS)))] == [b"one", b"two"]
    assert problems("-", io.BytesIO(pack({"a.txt": b""}))) == ["no *.yaml, *.yml or *.json file in this archive"]


@pytest.mark.parametrize("pack", [tar, tgz, zipped])
def test_a_truncated_archive_loses_nothing_silently(pack):
    whole = pack({"a.json": b"1" * 600, "b.json": b"2" * 600})
    for end in range(512 if pack is tar else 4, len(whole), 64 if pack is tar else 7):
        found = list(files("-", io.BytesIO(whole[:end])))
        is_whole = [getattr(each, "data", None) for each in found] == [b"1" * 600, b"2" * 600]
        assert is_whole or any(not isinstance(each, File) for each in found), end


def test_another_compression():
    assert problems("-", io.BytesIO(bz2.compress(b"a"))) == ["is compressed with bzip2; decompress it first"]


@pytest.mark.parametrize("pack", [None, tar, tgz, zipped])
@pytest.mark.parametrize("inner", ["a.json", "a.json.gz"])
def test_refusing_takes_little_memory(tmp_path, pack, inner, monkeypatch):
    monkeypatch.setattr(limits, "PIECE", 2**14)
    monkeypatch.setattr(sources, "PIECE", 2**14)
    content = b"name" * 2**20
    path = source(tmp_path, pack, {inner: gzip.compress(content, 1) if inner.endswith("gz") else content})
    tracemalloc.start()
    try:
        assert problems(path, None, limit=3 * 2**20) == ["is larger than the limit of 3 MiB" + LEAVE_OUT]
        assert tracemalloc.get_traced_memory()[1] < 2**20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("pack", [None, zipped])
def test_the_limit_is_for_all_members(tmp_path, pack):
    path = source(tmp_path, pack, dict.fromkeys(("a.json", "b.json"), b"x" * 600_000))
    assert problems(path, None, limit=2**20) == [
        "is larger than the limit of 1 MiB, with the files before it" + LEAVE_OUT
    ]


def test_endless_text_without_objects_is_refused_early(monkeypatch):
    class Endless:
        def read(self, size):
            return b"# x\n" * (size // 4)

    monkeypatch.setattr(sources, "_MAX_BYTES_WITHOUT_NAME", 2**20)
    assert problems("-", Endless()) == ["has no Kubernetes object in more than 1 MiB; check that it is the right file"]
