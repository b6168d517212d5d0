"""The times of the Lease come from flags, variables and both files, and are checked together."""

import json

import pytest

from berth_server.config.faults import ConfigError
from berth_server.config.resolve import resolve
from berth_server.objects.lease_timing import Timing

LONG = {"leaseDuration": "2m17s", "renewDeadline": "107s", "retryPeriod": "26s"}
SHORT = {"leaseDuration": "6s", "renewDeadline": "4s"}


def timing_of(folder, kube=None, own=None, environ=None, **flags):
    header = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    for flag, content in {"config": own, "scheduler_config": kube and {**header, "leaderElection": kube}}.items():
        if content:
            (folder / flag).write_text(json.dumps(content))
            flags[flag] = str(folder / flag)
    settings, _ = resolve(flags, environ or {})
    return settings.lease_timing


@pytest.mark.parametrize(
    ("given", "want"),
    [
        pytest.param({}, Timing(15, 10, 2), id="defaults"),
        pytest.param({"own": LONG}, Timing(137, 107, 26), id="own file"),
        pytest.param({"kube": LONG}, Timing(137, 107, 26), id="kube-scheduler's file"),
        pytest.param({"kube": {"leaseDuration": "0s", "retryPeriod": None}}, Timing(), id="unset in that file"),
        pytest.param({"kube": LONG, "own": {"retryPeriod": "500ms"}}, Timing(137, 107, 0.5), id="own file wins"),
        pytest.param({"kube": LONG, "environ": {"BERTH_RENEW_DEADLINE": "1m"}}, Timing(137, 60, 26), id="variable"),
        pytest.param({"kube": SHORT, "lease_duration": "12s"}, Timing(12, 4, 2), id="a flag repairs the file"),
        pytest.param({"kube": SHORT, "leader_elect": "off"}, Timing(6, 4, 2), id="unused without election"),
        pytest.param({"kube": SHORT, "cluster": "-"}, Timing(6, 4, 2), id="unused on files"),
    ],
)
def test_each_source_sets_the_times(tmp_path, given, want):
    assert timing_of(tmp_path, **given) == want


@pytest.mark.parametrize(
    ("given", "want"),
    [
        pytest.param({"renew_deadline": "15s"}, "(15s) must exceed renewDeadline (15s)", id="two leaders"),
        pytest.param({"renew_deadline": "2.4s"}, "must exceed 1.2 times retryPeriod (2s)", id="no time to renew"),
        pytest.param({"retry_period": "6s"}, "leaseDuration (15s) must be at least 16s", id="no time to write"),
        pytest.param({"lease_duration": "2h"}, "must be at most 3600s", id="too long"),
        pytest.param({"retry_period": "0s"}, "--retry-period: must be a duration above 0", id="zero"),
        pytest.param({"own": {"leaseDuration": 30}}, "leaseDuration: must be a duration", id="no unit"),
        pytest.param({"kube": SHORT}, "which override leaderElection in", id="from kube-scheduler's file"),
        pytest.param({"kube": {"retryPeriod": "-1s"}}, "leaderElection.retryPeriod: must be a dur", id="negative"),
    ],
)
def test_unsafe_times_are_refused(tmp_path, given, want):
    with pytest.raises(ConfigError) as refused:
        timing_of(tmp_path, **given)
    (fault,) = refused.value.faults
    assert want in fault
