"""Choosing the status of a call when grpc reports more than one."""

from __future__ import annotations

from typing import Any

import grpc
import pytest

from blixard.model.errors import Code
from blixard.transport.grpc.errors import CODE_KEY, error_of, most_specific_status

GRPC_INTERNAL = grpc.aio.AioRpcError(
    grpc.StatusCode.INTERNAL, None, None, "Internal error from Core"
)
CONNECTION_LOST = grpc.aio.AioRpcError(
    grpc.StatusCode.UNAVAILABLE, None, None, "the connection was lost"
)
SERVER_ERROR = grpc.aio.AioRpcError(
    grpc.StatusCode.INTERNAL, None, grpc.aio.Metadata((CODE_KEY, "internal")), "it failed"
)


@pytest.mark.parametrize(
    ("statuses", "expected"),
    [
        ([CONNECTION_LOST, GRPC_INTERNAL], CONNECTION_LOST),
        ([GRPC_INTERNAL, CONNECTION_LOST], CONNECTION_LOST),
        ([SERVER_ERROR, GRPC_INTERNAL], SERVER_ERROR),
        ([GRPC_INTERNAL], GRPC_INTERNAL),
        ([], GRPC_INTERNAL),
    ],
)
def test_failed_write_does_not_hide_the_actual_cause(statuses: list[Any], expected: Any) -> None:
    assert most_specific_status(statuses, GRPC_INTERNAL) is expected


def test_a_missed_deadline_names_the_server() -> None:
    error = error_of(grpc.StatusCode.DEADLINE_EXCEEDED, "Stream removed", (), "node2:7443")
    assert error is not None and error.code is Code.DEADLINE_EXCEEDED
    assert error.message == "node2:7443 did not answer before the deadline"
