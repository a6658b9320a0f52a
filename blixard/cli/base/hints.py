"""Suggests what to try next after an operational error."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from blixard.cli.base.failures import DENIED, UNREACHABLE, exit_code
from blixard.cli.base.session import Session
from blixard.model.errors import BlixardError, Code
from blixard.transport.unreachable import Unreachable

if TYPE_CHECKING:
    from blixard.client.address import Address


_OF_THE_VM = {"name", "new_name"}
"""The last components of the field paths that can name an existing VM."""


async def hint_for(session: Session, error: BlixardError) -> str:
    """Return a suggestion for an error, or ''. May query the daemon for similar names.

    The hint depends on the error's field and message. The code is not enough: a web server's 404
    and a missing VM have the same code.
    """
    last = error.field.rpartition(".")[2]
    if error.field == "snapshot" and session.vm:
        return f"blixard vm snapshot list {session.vm}"
    if "blixard operation " in error.message:
        return ""  # the message already has a suggestion
    if error.field == "host_is_off" and error.message.endswith(" host_is_off"):
        return "--host-is-off says so. If it is not true, two copies of the VM run"
    if error.message.startswith("there is no old disk "):
        return "blixard vm old-disk list"
    if moving := _MOVING.search(error.message):
        return f"blixard operation follow {moving[1]}"
    if busy := _UNDER_WAY.match(error.message):
        return f"blixard operation follow {busy[1]}"
    if _FULL in error.message:
        return "blixard node list shows how full nodes are; blixard cluster placement changes that"
    if error.message.endswith(_OVERRIDES):
        return "--force moves it all the same"
    if " can move offline alone" in error.message and session.vm:
        return f"blixard vm migrate {session.vm} --offline shuts it down, moves it and starts it"
    if error.message.startswith("there is no schedule "):
        return "blixard vm backup schedule list"
    if error.message.startswith("there is no operation "):
        return "blixard operation list"
    if error.code is Code.NOT_FOUND:
        return await _not_found(session, error)
    if error.field == "agent":
        return f"see docs/troubleshooting.md, No agent; blixard vm wait {session.vm} --for agent"
    if error.code is Code.ALREADY_EXISTS and error.field == "path":
        return "--force replaces it"
    if error.code is Code.ALREADY_EXISTS and error.message.startswith("the name "):
        return ""  # the name belongs to another tenant, so the caller cannot see it
    if error.code is Code.ALREADY_EXISTS and session.vm and last in _OF_THE_VM:
        return f"blixard vm show {session.new or session.vm}"
    if error.code is Code.FAILED_PRECONDITION and error.field == "force" and session.vm:
        return f"blixard vm stop {session.vm}, or add --force"
    if error.field == "graphics" and session.vm:
        return (
            f"blixard vm update {session.vm} --graphics vnc, then blixard vm restart {session.vm}"
        )
    if _MOVED in error.message:
        runs = "may still run there" in error.message
        return f"blixard vm exec {session.vm} -- ps shows what runs there" if runs else ""
    if error.code is Code.DEADLINE_EXCEEDED and session.vm:
        return f"blixard vm show {session.vm}, then blixard console {session.vm}"
    if error.code is Code.INTERNAL:
        return "the daemon's log says more: journalctl -u blixardd"
    if error.field in {"endpoint", "ca_file"} and error.code is Code.INVALID_ARGUMENT:
        return "see blixard --help: --endpoint, --ca-file"
    if error.field == "unmovable" and session.member:
        return (
            f"blixard node plan {session.member} shows all of them; --unmovable shut_down or leave "
            "goes on without those"
        )
    if error.field == "data_lost":
        return _of_a_member_that_goes(session.member if "the VMs " in error.message else "")
    if error.field == "node":
        return "blixard cluster status"
    if error.field == "token":
        return _HOW_TO_GET_IN
    if exit_code(error) in {UNREACHABLE, DENIED}:
        return reaching(error, session.client.addresses)
    return ""


def _of_a_member_that_goes(with_vms: str) -> str:
    """Return the hint for removing a member that has the only copy of some data.

    :param with_vms: the member's name if that data includes VMs; otherwise ''.
    """
    give_up = "--data-lost gives them up for good"
    if not with_vms:
        return give_up
    return f"blixard node drain {with_vms} --all moves VMs away; {give_up}"


def reaching(error: BlixardError, addresses: Sequence[Address]) -> str:
    """Return the hint for an unreachable daemon, or for a caller that the daemon rejects."""
    if error.field == "endpoint" or not addresses:
        return ""  # the transport's message already explains the problem
    code, address = error.code, addresses[0]
    if code is Code.UNAUTHENTICATED:
        return _HOW_TO_GET_IN
    if code is Code.PERMISSION_DENIED:
        return _denied(error, address)
    if not isinstance(error, Unreachable):
        # A daemon responded, so its message already explains the problem.
        return "blixard status" if error.message.startswith("not ready: ") else ""
    if "certificate" in error.message.lower():
        return "is BLIXARD_CA_FILE (--ca-file) this cluster's CA certificate?"
    if len(addresses) > 1:
        return "is blixardd running on one of these hosts, and can they be reached from here?"
    if address.is_unix:
        return "is blixardd running? systemctl status blixardd"
    return f"is blixardd running on {address.host}, and is port {address.port} open?"


def _denied(error: BlixardError, address: Address) -> str:
    if isinstance(error, Unreachable) and address.is_unix:
        return "join the group, then log in again: sudo usermod -aG blixard $USER"
    if " by policy " in error.message:
        return "blixard policy list shows it to admins and auditors"
    if "; it takes role " in error.message:
        return "this token's role may not do that; blixard token create makes one that may"
    return ""  # the message names the file, the tenant, or the host-only action


_HOW_TO_GET_IN = (
    "on a node: sudo blixard token create --name NAME --role operator; "
    "then set BLIXARD_TOKEN to what it prints"
)


_MOVING = re.compile(r" is on its way from \S+ to \S+: wait for operation ([0-9a-f]+)")
"""Matches the error for a VM that is being migrated."""
_UNDER_WAY = re.compile(r"operation ([0-9a-f]+) \(\w+\) is under way: wait for it")
"""Matches the error for another operation on several VMs that must end first."""
_MOVED = " meanwhile: "
"""Identifies the error for a VM that migrated during a call into its guest."""
_FULL = " gives its guests "
"""Identifies the error for a VM that exceeds a node's capacity."""
_OVERRIDES = "; force overrides that"
"""Identifies the error for a migration that fails only an advisory check."""

_LISTINGS = {
    "target_node_id": "blixard cluster status",
    "network": "blixard network list",
    "volume": "blixard volume list; --volume NAME,size=SIZE makes a new one",
    "domain": "blixard vm adopt --list",
    "cdrom": "blixard image list",
    "drivers": "blixard image list",
    "node": "blixard cluster status",
    "from_node": "blixard cluster status",
    "on": "blixard cluster status",
    "on_node": "blixard cluster status",
    "tenant": "blixard quota list",
}
"""Maps the last component of a field path to the command that lists valid names."""


_NAMES = {"name", "vm_name", "image", "clone_of", "new_name"}
"""The last components of the field paths that name a VM, an image or a member."""


async def _not_found(session: Session, error: BlixardError) -> str:
    last = error.field.rpartition(".")[2]
    if last in _LISTINGS:
        return _LISTINGS[last]
    if last not in _NAMES:
        return ""  # for example a file, a URL, or a program in the guest
    if session.member:
        return "blixard cluster status"
    about_image = session.image and (not session.vm or "image" in error.field)
    wanted = session.image if about_image else session.vm
    if not wanted:
        return ""
    listing = "blixard image list" if about_image else "blixard vm list"
    try:
        if about_image:
            images = await session.client.images()
            names = [f"{image.name}:{image.version}" for image in images]
            if ":" not in wanted:  # the newest version
                names = [image.name for image in images]
        else:
            names = [vm.spec.name for vm in await session.client.list_vms()]
    except BlixardError:
        return listing  # the first error is the one to report
    if wanted in names:
        return ""  # the name exists, and the message explains the problem
    near = closest(wanted, names)
    return f"did you mean {near}? ({listing})" if near else listing


def closest(wanted: str, names: Iterable[str]) -> str:
    """Return the name most similar to `wanted`, or '' if none is similar."""
    from difflib import get_close_matches  # noqa: PLC0415 - needed only after an error

    return next(iter(get_close_matches(wanted, sorted(names), n=1, cutoff=0.6)), "")
