import pytest

from testkit.calls.holders import (
    Gang,
    OnePod,
)


@pytest.fixture(params=[OnePod, Gang])
def caller(request):
    return request.param()
