"""Computes the CPUs and memory of a running guest in the fake backend."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain


def booted_domain(domain: Domain, *, has_balloon: bool) -> Domain:
    """Return the domain as booted. Without a balloon driver, the guest has its maximum memory."""
    if has_balloon or not domain.max_memory_mib:
        return domain
    return replace(domain, memory_mib=domain.max_memory_mib)


def apply_resize(booted: Domain, desired: Domain, *, has_balloon: bool) -> Domain:
    """Return the running domain with CPUs and memory changed to `desired`, as far as possible.

    :param booted: the running domain, with the limits that it was started with.
    """
    vcpus = min(desired.vcpus, booted.max_vcpus)
    limit_mib = booted.max_memory_mib or booted.memory_mib
    memory_mib = min(desired.memory_mib, limit_mib) if has_balloon else booted.memory_mib
    if memory_mib < limit_mib:
        booted = replace(booted, max_memory_mib=limit_mib)
    return replace(booted, vcpus=max(booted.vcpus, vcpus), memory_mib=memory_mib)
