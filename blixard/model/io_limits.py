"""Defines the bounds of a VM's I/O limits: its disk rate, disk operations and network rate."""

from __future__ import annotations

FIELDS = ("disk_limit_mib_per_second", "disk_limit_iops", "network_limit_mbit_per_second")
"""The fields of VmSpec that hold the I/O limits. They require feature level 18."""

DISK_MIB_PER_SECOND_MAX = 1_000_000
DISK_IOPS_MAX = 10_000_000
NETWORK_MBIT_PER_SECOND_MAX = 25_000
"""The maximum network rate limit.

A higher rate would overflow, because libvirt sets tc's burst to one second of traffic, and tc
stores the burst in 32 bits.
"""
