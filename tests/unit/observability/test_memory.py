"""The memory limit is found wherever a container runtime mounts it."""

import pytest

from berth_server.observability.memory import memory_limit


@pytest.mark.parametrize(
    ("cgroup", "files", "want"),
    [
        pytest.param("0::/", {"memory.max": "1024"}, 1024, id="v2"),
        pytest.param("0::/", {"memory.max": "max"}, 0, id="v2 without a limit"),
        pytest.param("0::/pod/a", {"pod/a/memory.max": "max", "pod/memory.max": "7"}, 7, id="the limit of its Pod"),
        pytest.param("0::/pod/a", {"pod/a/memory.max": "5", "pod/memory.max": "7"}, 5, id="the lower of two"),
        pytest.param("5:cpu:/x\n4:memory:/pod/a:b", {"memory/memory.limit_in_bytes": "9"}, 9, id="v1"),
        pytest.param("4:memory:/", {"memory/memory.limit_in_bytes": str(2**63 - 4096)}, 0, id="v1 without a limit"),
        pytest.param(None, {}, 0, id="not Linux"),
    ],
)
def test_the_limit(tmp_path, cgroup, files, want):
    texts = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in (texts | ({"proc/self/cgroup": cgroup} if cgroup else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert memory_limit(tmp_path) == want
