"""When a live migration compresses the guest's memory."""

from __future__ import annotations

import pytest

from blixard.scheduler.migration.compression import (
    CompressionInputs,
    choose_compression,
    needs_link_rate,
)

AUTO = CompressionInputs(setting="auto", threads=4)


@pytest.mark.parametrize(
    ("inputs", "rate", "reason"),
    [
        (AUTO, 0, ""),
        (AUTO._replace(link_rate=1100), 0, ""),
        (AUTO._replace(link_rate=112), 112, "the link carries about 112 MiB/s"),
        (AUTO._replace(link_rate=112, threads=1), 0, ""),
        (AUTO._replace(link_rate=112, rate_limit=500), 112, "the link carries about 112 MiB/s"),
        (AUTO._replace(link_rate=1100, rate_limit=50), 50, "the rate is limited to 50 MiB/s"),
        (AUTO._replace(rate_limit=500), 0, ""),
        (AUTO._replace(rate_limit=50, blocker="old QEMU"), 0, "old QEMU"),
        (AUTO._replace(blocker="old QEMU"), 0, ""),
        (AUTO._replace(setting="never", link_rate=10), 0, ""),
        (AUTO._replace(setting="always"), 400, 'migration.compression is "always"'),
        (AUTO._replace(setting="always", blocker="old QEMU"), 0, "old QEMU"),
    ],
)
def test_choice(inputs: CompressionInputs, rate: int, reason: str) -> None:
    assert choose_compression(inputs) == (rate, reason)


def test_link_is_measured_only_if_the_result_matters() -> None:
    assert needs_link_rate(AUTO)
    assert needs_link_rate(AUTO._replace(rate_limit=500))
    assert needs_link_rate(AUTO._replace(setting="always")), "the switchover assumes that rate"
    assert not needs_link_rate(AUTO._replace(rate_limit=50))
    assert not needs_link_rate(AUTO._replace(setting="never"))
    assert not needs_link_rate(AUTO._replace(blocker="old QEMU"))
