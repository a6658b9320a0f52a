"""Defines the errors of etcd calls, classified by what is known about the call's outcome."""

from __future__ import annotations


class EtcdError(Exception):
    """A call to etcd failed. The message is human-readable."""


class UncertainOutcome(EtcdError):
    """The call may or may not have taken effect, for example after a timeout. Retry the call."""


class RequestRejected(EtcdError):
    """etcd rejected the call and will reject it again until the cause is fixed."""


class LeaseLost(RequestRejected):
    """The lease has expired, and all keys attached to it have been deleted."""


class Compacted(RequestRejected):
    """etcd has compacted the requested revision. The current state can still be read."""


class DatabaseFull(RequestRejected):
    """etcd's database has reached its quota.

    The write that reached the quota may still have taken effect. etcd checks the quota a second
    time while it applies a write. If that check fails, etcd reports the error but keeps the write.
    """
