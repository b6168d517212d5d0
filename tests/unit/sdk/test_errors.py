"""Errors as classes, and the mistakes that the SDK refuses before any call."""

import pickle

import grpc
import pytest

import berth
from berth.v1 import placement_service_pb2 as placement_pb
from berth_server.rpc.errors import TABLE

CODES = sorted({rule.code.name for rule in TABLE.values()} - {"INTERNAL", "UNIMPLEMENTED"})


@pytest.mark.parametrize("code", CODES)
def test_every_code_of_the_server_has_a_class(code: str) -> None:
    """The error also survives pickling, as between the processes of a pool."""
    error = berth.BerthError(grpc.StatusCode[code], "No.", reason="R", metadata={"a": "b"}, retry_after=1.0)
    again = pickle.loads(pickle.dumps(error))  # noqa: S301 - our own
    assert type(error) is type(again) is getattr(berth.errors, f"{code.title().replace('_', '')}Error")
    assert (str(again), vars(again)) == ("No.", vars(error))


def test_a_batch_is_split_into_answers_and_errors() -> None:
    """Results keep their order. An unknown status code gives a plain BerthError."""
    batch = placement_pb.PlanBatchResponse()
    batch.results.add().response.fits.candidate.name = "p1"
    batch.results.add(failure=placement_pb.Failure(code=5, reason="UNKNOWN_ITEM", metadata={"name": "a"}))
    batch.results.add(failure=placement_pb.Failure(code=99))
    answer, missing, unknown = berth.batch_results(batch)
    assert answer == batch.results[0].response
    assert isinstance(missing, berth.errors.NotFoundError)
    assert (missing.reason, missing.metadata, type(unknown)) == ("UNKNOWN_ITEM", {"name": "a"}, berth.BerthError)


def test_ref_needs_a_stored_object() -> None:
    """A manifest that was never created has no version to wait for."""
    stored = {"kind": "Pod", "metadata": {"name": "a", "namespace": "ns", "uid": "u", "resourceVersion": "7"}}
    assert berth.ref(stored) == berth.pod("a", namespace="ns", uid="u", min_resource_version="7")
    with pytest.raises(ValueError, match="needs a stored Run or Pod"):
        berth.ref({"kind": "Pod", "metadata": {"name": "a"}})


def test_a_certificate_needs_its_key() -> None:
    with pytest.raises(ValueError, match="both cert_file and key_file"):
        berth.tls_credentials(cert_file="me.crt")
