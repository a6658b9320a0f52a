"""Suggests what to try next after an operational error."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from blixard.cli.base.failures import DENIED, UNREACHABLE, exit_code
from blixard.cli.base.session import Session
from blixard.model.errors import BlixardError, Code, Reason
from blixard.transport.unreachable import Unreachable

if TYPE_CHECKING:
    from blixard.client.address import Address


_VM_NAME_FIELDS = {"name", "new_name"}
"""The request fields that can name an existing VM. ``name`` also stands for ``spec.name``."""


async def hint_for(session: Session, error: BlixardError) -> str:
    """Return a suggestion for an error, or ''. May query the daemon for similar names.

    The hint depends on the error's reason and field. The error code is not enough: for example, an
    image URL that returns 404 and a missing VM are both NOT_FOUND.
    """
    if error.reason in _BY_REASON:
        return _BY_REASON[error.reason].format(vm=session.vm or "VM", node=session.member or "NODE")
    field_name = error.field.rpartition(".")[2]
    if error.field == "snapshot" and session.vm:
        return f"blixard vm snapshot list {session.vm}"
    if error.code is Code.NOT_FOUND:
        return await _not_found_hint(session, error)
    if error.field == "agent":
        return (
            "see 'Guest agent' in the manual's troubleshooting page; "
            f"blixard vm wait {session.vm} --for agent"
        )
    if error.code is Code.ALREADY_EXISTS and error.field == "path":
        return "--force replaces the file"
    if error.code is Code.ALREADY_EXISTS and session.vm and field_name in _VM_NAME_FIELDS:
        return f"blixard vm show {session.new_name or session.vm}"
    if error.code is Code.FAILED_PRECONDITION and error.field == "force" and session.vm:
        return f"blixard vm stop {session.vm}, or add --force"
    if error.field == "graphics" and session.vm:
        return (
            f"blixard vm update {session.vm} --graphics vnc, then blixard vm restart {session.vm}"
        )
    if error.code is Code.DEADLINE_EXCEEDED and session.vm:
        return f"blixard vm show {session.vm}, then blixard console {session.vm}"
    if error.code is Code.INTERNAL:
        return "see the daemon's log: journalctl -u blixardd"
    if error.field in {"endpoint", "ca_file"} and error.code is Code.INVALID_ARGUMENT:
        return "see blixard --help: --endpoint, --ca-file"
    if error.field == "unmovable" and session.member:
        return (
            f"blixard node plan {session.member} lists all such VMs; --unmovable shut_down or "
            "--unmovable leave drains the node without migrating them"
        )
    if error.field == "ceph_key":
        return "--ceph-key-file reads the key from a file"
    if error.field == "allow_unencrypted":
        return "--allow-unencrypted copies the backups without encryption"
    if error.field == "without_nics":
        return "--without-nics omits the network interfaces"
    if error.reason == Reason.BEST_RECOVERY_POINT:
        return "--data-lost deletes this copy anyway" if error.field == "data_lost" else ""
    if error.field == "data_lost" and session.member and "the volumes " in error.message:
        # A refusal is part of the replicated state, so this case cannot get a new reason.
        return f"blixard node drain {session.member} --all moves the volumes away; {_DATA_LOST}"
    if error.field == "data_lost":
        return _DATA_LOST
    if error.field == "node" and session.image and " replicas besides " in error.message:
        # This refusal is part of the replicated state too, and has no reason.
        return (
            f"blixard image prefetch {session.image} NODE copies the image to a node that lacks "
            "it; then repeat the drop"
        )
    if error.field == "node":
        return "blixard cluster status"
    if error.field == "token":
        return _AUTHENTICATION_HINT
    if exit_code(error) in {UNREACHABLE, DENIED}:
        return connection_hint(error, session.client.addresses)
    return ""


def connection_hint(error: BlixardError, addresses: Sequence[Address]) -> str:
    """Return the hint for an unreachable daemon, or for a caller that the daemon rejects."""
    if error.field == "endpoint" or not addresses:
        return ""  # the transport's message already explains the problem
    if error.reason in _ACCESS_BY_REASON:
        return _ACCESS_BY_REASON[error.reason]
    if error.code is Code.UNAUTHENTICATED:
        if not any(address.is_tls or address.is_search for address in addresses):
            return _LOCAL_AUTHENTICATION_HINT
        return _AUTHENTICATION_HINT
    if not isinstance(error, Unreachable):
        return ""  # a daemon responded, so its message already explains the problem
    address = addresses[0]
    if error.code is Code.PERMISSION_DENIED:
        join = "join the group, then log in again: sudo usermod -aG blixard $USER"
        return join if address.is_unix else ""
    if len(addresses) > 1:
        return "is blixardd running on one of these hosts, and can they be reached from here?"
    if address.is_unix:
        return "is blixardd running? systemctl status blixardd"
    return f"is blixardd running on {address.host}, and is port {address.port} open?"


_AUTHENTICATION_HINT = (
    "on a node: sudo blixard token create --name NAME --role ROLE, with --tenant TENANT for a "
    "tenant's token; then set BLIXARD_TOKEN to the token that it prints"
)
_LOCAL_AUTHENTICATION_HINT = (
    f"get a new token {_AUTHENTICATION_HINT}. To act as an administrator instead, unset "
    "BLIXARD_TOKEN and omit --token"
)
_DATA_LOST = "--data-lost discards the node's local data"

_ACCESS_BY_REASON: dict[str, str] = {
    Reason.NOT_READY: "blixard status",
    Reason.BAD_CERTIFICATE: "is BLIXARD_CA_FILE (--ca-file) this cluster's CA certificate?",
    Reason.POLICY_FORBIDS: "admins and auditors can read the policy with blixard policy list",
    Reason.ROLE_REQUIRED: "create a token with the required role: blixard token create",
}

_BY_REASON: dict[str, str] = {
    Reason.FENCING_REQUIRED: (
        "--host-is-off confirms that the host is off. If the host is still running, the VM will "
        "run twice (split brain)"
    ),
    Reason.IMAGE_NOT_PULLED: "without --dry-run, the image is pulled automatically",
    Reason.OLD_DISK_NOT_FOUND: "blixard vm old-disk list",
    Reason.DELETED_VM_NOT_FOUND: "blixard vm deleted",
    Reason.SCHEDULE_NOT_FOUND: "blixard vm backup schedule list",
    Reason.OPERATION_NOT_FOUND: "blixard operation list",
    Reason.OPERATION_IN_PROGRESS: "blixard operation list --running",
    Reason.VM_MIGRATING: "blixard operation follow {vm}",
    Reason.VM_NOT_STOPPED: "blixard vm stop {vm}",
    Reason.VM_MIGRATED: "",
    Reason.EXEC_INTERRUPTED: "blixard vm exec {vm} -- ps shows whether the program is running",
    Reason.NODE_FULL: (
        "blixard node list shows each node's usage; blixard cluster placement sets the overcommit"
    ),
    Reason.NODE_HAS_VMS: (
        "blixard node drain {node} --all migrates the VMs away if the node is reachable; "
        f"{_DATA_LOST}"
    ),
    Reason.NO_DIRECT_PATH: "blixard cluster status lists the nodes without a direct TCP path",
    Reason.HA_CANNOT_FAIL_OVER: "--allow-unprotected accepts that the VM cannot fail over yet",
    Reason.FORCE_REQUIRED: "--force overrides this check",
    Reason.OFFLINE_ONLY: (
        "blixard vm migrate {vm} --offline shuts the VM down, migrates it and starts it again"
    ),
    Reason.NAME_UNAVAILABLE: "",  # another tenant has the name, so there is nothing to show
}
"""Hint templates. An empty template means that the message needs no hint."""

_LISTINGS = {
    "target_node_id": "blixard cluster status",
    "network": "blixard network list",
    "volume": "blixard volume list; --volume NAME,size=SIZE creates a volume",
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


_NAME_FIELDS = {"name", "vm_name", "image", "clone_of", "new_name"}
"""The last components of the field paths that name a VM, an image or a node."""


async def _not_found_hint(session: Session, error: BlixardError) -> str:
    field_name = error.field.rpartition(".")[2]
    if field_name in _LISTINGS:
        return _LISTINGS[field_name]
    if field_name not in _NAME_FIELDS:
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
            if ":" not in wanted:  # no version was given, so compare only the names
                names = [image.name for image in images]
        else:
            names = [vm.spec.name for vm in await session.client.list_vms()]
    except BlixardError:
        return listing  # report the original error, not the failure of this lookup
    if wanted in names:
        return ""  # the name exists, and the message explains the problem
    similar = closest_name(wanted, names)
    return f"did you mean {similar}? ({listing})" if similar else listing


def closest_name(wanted: str, names: Iterable[str]) -> str:
    """Return the name most similar to `wanted`, or '' if none is similar."""
    from difflib import get_close_matches  # noqa: PLC0415 - needed only after an error

    return next(iter(get_close_matches(wanted, sorted(names), n=1, cutoff=0.6)), "")
