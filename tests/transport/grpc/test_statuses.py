"""How a call ended, where grpc says it more than once."""

from __future__ import annotations

from typing import Any

import grpc
import pytest

from blixard.transport.grpc.errors import CODE_KEY, most_specific_status

GRPCS_OWN = grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, None, None, "Internal error from Core")
CUT = grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, None, None, "the connection was lost")
SAID = grpc.aio.AioRpcError(
    grpc.StatusCode.INTERNAL, None, grpc.aio.Metadata((CODE_KEY, "internal")), "it failed"
)


@pytest.mark.parametrize(
    ("ends", "why"),
    [
        ([CUT, GRPCS_OWN], CUT),
        ([GRPCS_OWN, CUT], CUT),
        ([SAID, GRPCS_OWN], SAID),
        ([GRPCS_OWN], GRPCS_OWN),
        ([], GRPCS_OWN),
    ],
)
def test_a_write_that_failed_does_not_hide_why(ends: list[Any], why: Any) -> None:
    assert most_specific_status(ends, GRPCS_OWN) is why
