"""How a call to etcd fails, named by what is known of its outcome."""

from __future__ import annotations


class EtcdError(Exception):
    """A call to etcd failed; the text is for a person."""


class Uncertain(EtcdError):
    """No answer, or none that says whether the call was carried out. Ask again."""


class Refused(EtcdError):
    """The call was not carried out, and would be refused again until somebody changes something."""


class LeaseLost(Refused):
    """The lease has ended, and with it every key that lived with it."""


class Compacted(Refused):
    """etcd has forgotten the history that was asked for; what is true now can still be read."""


class Full(Refused):
    """etcd's database has reached its quota. The write that reached it may have been carried out:
    etcd checks once more as it applies it, and then only changes its answer.
    """
