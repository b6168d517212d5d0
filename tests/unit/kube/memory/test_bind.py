"""Bindings on the embedded store."""

import pytest

from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from testkit.contracts.bind import BindContract, BindSubject
from testkit.kinds import pod_kind


class TestContract(BindContract):
    """The suite that a real API server passes, too."""

    @pytest.fixture
    def subject(self) -> BindSubject:
        """An empty store."""
        kinds = Kinds([pod_kind(Ownership())])
        store = EmbeddedStore(Scheme(kinds.followed, kinds.decoder))
        return BindSubject(store, "ns", store.create, store.delete)
