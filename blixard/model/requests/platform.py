"""Requests and replies for the CPU baseline ("platform").

The baseline is the CPU model and machine type that all nodes support.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.platform import Platform


class PlatformUse(Value, frozen=True):
    """The number of VMs that use a CPU baseline. `number` 0 stands for the host's CPU."""

    number: int = 0
    machine: str = ""
    vms: int = 0


class PlatformMember(Value, frozen=True):
    """A node's closest named CPU model and its newest machine type.

    `lacks` describes the parts of the cluster's baseline that the node does not support; empty if
    there are none. `cpu_models` are the named models that a VM can select on the node.
    """

    node: str = ""
    accelerator: str = ""
    vendor: str = ""
    cpu: str = ""
    machine: str = ""
    lacks: str = ""
    cpu_models: tuple[str, ...] = ()
    vhost_features: tuple[str, ...] = ()


class GetPlatformRequest(Value, frozen=True):
    pass


class RaisePlatformRequest(Value, frozen=True):
    """Upgrades the CPU baseline for new VMs. `dry_run` changes nothing."""

    dry_run: bool = False


class PlatformReply(Value, frozen=True):
    """`current` is the baseline for new VMs; None before the first VM is created.

    `newest` is the best baseline that all nodes support, if it differs from `current`. `why_none`
    explains why the baseline cannot be raised. `used` has one row per baseline in use. `changed`
    means that the baseline was raised, or would be in a dry run.
    """

    changed: bool = False
    current: Platform | None = None
    newest: Platform | None = None
    why_none: str = ""
    members: tuple[PlatformMember, ...] = ()
    used: tuple[PlatformUse, ...] = ()
