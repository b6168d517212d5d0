import pytest

from tests.unit.placement.callers.holders import (
    Gang,
    OnePod,
)


@pytest.fixture(params=[OnePod, Gang])
def caller(request):
    return request.param()
