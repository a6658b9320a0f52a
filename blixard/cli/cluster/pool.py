"""``blixard pool``: manages the storage pools."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Any

import typer

from blixard.cli.base.completion import node_names, pool_names
from blixard.cli.base.options import command
from blixard.cli.base.ownership import IfTenant
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.cli.base.values import mapping, size_mib, text_file
from blixard.cli.cluster.pool_import import report_existing_disks
from blixard.model.errors import invalid
from blixard.model.pool import Pool, PoolFencing, PoolNode, PoolSpec
from blixard.model.pool_drivers import PoolDriver
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.unused_data import former_disks

NewName = Annotated[str, typer.Argument(metavar="NAME", help="Name of the pool.")]
Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the pool.", autocompletion=pool_names)
]
Nodes = Annotated[
    list[str] | None,
    typer.Option(
        "--node",
        metavar="NODE",
        help="Only this node has the pool; '' for all nodes. Can be repeated.",
        autocompletion=node_names,
    ),
]
Tenant = Annotated[
    str | None,
    typer.Option(metavar="TENANT", help="Reserve the pool for this tenant; '' for all tenants."),
]
Quotas = Annotated[
    list[str] | None,
    typer.Option(
        "--quota",
        metavar="TENANT=SIZE",
        help="Limit a tenant's disks in the pool; '*' is any other tenant. Can be repeated. "
        "Replaces all quotas of the pool; '' removes them.",
    ),
]
PlainDirectory = Annotated[
    bool | None,
    typer.Option(
        "--plain-directory/--no-plain-directory",
        help="Accept a path that is not a mount point.",
        show_default=False,
    ),
]
CephMonitors = Annotated[
    list[str] | None,
    typer.Option(
        "--ceph-monitor",
        metavar="HOST[:PORT]",
        help="Address of a Ceph monitor. Can be repeated, or be a list with commas.",
    ),
]
CephUser = Annotated[
    str | None, typer.Option(metavar="NAME", help="Ceph user, such as client.blixard.")
]
CephDataPool = Annotated[
    str | None,
    typer.Option(
        metavar="NAME", help="Ceph pool for the data of new disks, as for erasure coding."
    ),
]
CephSecure = Annotated[
    bool | None,
    typer.Option(
        "--ceph-secure/--no-ceph-secure",
        help="Insist on Ceph's secure mode, which encrypts all traffic.",
        show_default=False,
    ),
]
CephKey = Annotated[
    str | None,
    typer.Option(
        "--ceph-key-file",
        metavar="FILE",
        parser=text_file,
        help="File with the Ceph user's key or keyring; - is standard input.",
    ),
]


@command(
    "pool create",
    option_groups={
        "Directory options": "--path --shared --plain-directory",
        "RBD options": "--ceph-monitor --ceph-pool --ceph-user --ceph-key-file "
        "--ceph-data-pool --ceph-namespace --ceph-secure",
    },
)
async def create(
    session: Session,
    name: NewName,
    path: Annotated[
        str,
        typer.Option(
            "--path",
            metavar="DIRECTORY",
            help="Mount point of the pool on each node. Required for a directory pool.",
        ),
    ] = "",
    shared: Annotated[
        bool, typer.Option("--shared", help="All nodes see the same files, as on NFS or CephFS.")
    ] = False,
    node: Nodes = None,
    tenant: Tenant = None,
    quota: Quotas = None,
    plain_directory: PlainDirectory = None,
    driver: Annotated[
        PoolDriver, typer.Option(help="Store the disks as files, or as RBD images in Ceph.")
    ] = PoolDriver.DIRECTORY,
    ceph_monitor: CephMonitors = None,
    ceph_pool: Annotated[
        str | None, typer.Option(metavar="NAME", help="Name of the pool in Ceph.")
    ] = None,
    ceph_user: CephUser = None,
    ceph_key: CephKey = None,
    ceph_data_pool: CephDataPool = None,
    ceph_namespace: Annotated[
        str | None, typer.Option(metavar="NAME", help="RBD namespace. Needs libvirt 11.6 or later.")
    ] = None,
    ceph_secure: CephSecure = None,
) -> None:
    """Create a storage pool on a mounted file system or on Ceph.

    Examples:
        blixard pool create fast --path /mnt/nvme --node node1 --node node2
        blixard pool create nas --path /mnt/nas --shared --quota acme=500GiB
        blixard pool create ceph --driver rbd --ceph-monitor 192.0.2.1,192.0.2.2 \\
        --ceph-pool vms --ceph-user blixard --ceph-key-file ceph.key
    """
    given = _given(
        node, quota, tenant=tenant, plain_directory=plain_directory, ceph_secure=ceph_secure
    )
    given |= _given_connection(
        ceph_monitor,
        ceph_pool=ceph_pool,
        ceph_user=ceph_user,
        ceph_data_pool=ceph_data_pool,
        ceph_namespace=ceph_namespace,
    )
    if driver is not PoolDriver.DIRECTORY:
        given["driver"] = driver
    elif not (path or ceph_monitor or ceph_pool):
        raise invalid("", "give --path for a directory pool, or --driver rbd")
    # The shell's completion appends a slash to a directory.
    spec = PoolSpec(name=name, path=path.rstrip("/") or path, shared=shared, **given)
    reply = await session.client.set_pool(spec, create_only=True, ceph_key=_key(ceph_key))
    session.show_result(reply.pool or {}, _result(reply.pool, f"{name} is created"))
    if reply.pool is not None and reply.pool.spec.capabilities.files:
        nodes = [node.node for node in reply.pool.nodes if not node.problem]
        await report_existing_disks(session, name, nodes)


@command(
    "pool update",
    option_groups={
        "RBD options": "--ceph-monitor --ceph-user --ceph-key-file --ceph-data-pool --ceph-secure"
    },
)
async def update(
    session: Session,
    name: Name,
    node: Nodes = None,
    tenant: Tenant = None,
    quota: Quotas = None,
    plain_directory: PlainDirectory = None,
    ceph_monitor: CephMonitors = None,
    ceph_user: CephUser = None,
    ceph_key: CephKey = None,
    ceph_data_pool: CephDataPool = None,
    ceph_secure: CephSecure = None,
) -> None:
    """Change a pool's nodes, tenant, quotas or Ceph connection.

    Examples:
        blixard pool update nas --quota acme=1TiB --quota '*=100GiB'
        blixard pool update ceph --ceph-key-file new.key
    """
    given = _given(
        node, quota, tenant=tenant, plain_directory=plain_directory, ceph_secure=ceph_secure
    )
    given |= _given_connection(ceph_monitor, ceph_user=ceph_user, ceph_data_pool=ceph_data_pool)
    if not given and ceph_key is None:
        raise invalid("", "nothing to change: give at least one option")
    await session.client.pool(name)  # a misspelled name must not create a pool
    reply = await session.client.set_pool(
        PoolSpec(name=name, **given), fields=given or ["name"], ceph_key=_key(ceph_key)
    )
    status = "updated" if reply.changed else "unchanged"
    session.show_result(reply.pool or {}, _result(reply.pool, f"{name} is {status}"))


@command("pool delete", prompt="Delete pool {name}")
async def delete(session: Session, name: Name, if_tenant: IfTenant = "") -> None:
    """Delete a storage pool that holds no disk.

    Examples:
        blixard pool delete fast --yes
    """
    await session.client.delete_pool(name, tenant=if_tenant)
    session.show_result({}, f"{name} is deleted")


def _accepted_as(pool: Pool | None, node: str) -> str:
    """Describe the storage that awaits an acceptance."""
    nodes = [each for each in pool.nodes if pool.spec.shared or each.node == node] if pool else []
    content = next(filter(None, (former_disks(each.problem) for each in nodes)), "")
    return f"its former storage, with {content}" if content else "empty"


async def _name_lost_disks(session: Session, arguments: dict[str, Any]) -> None:
    name, node = arguments["name"], arguments["node"]
    reply = await session.client.accept_empty_pool(name, node=node, dry_run=True)
    owners = [*(f"VM {vm}" for vm in reply.vms), *(f"volume {each}" for each in reply.volumes)]
    arguments["kind"] = _accepted_as(reply.pool, node)
    arguments["losses"] = f", and record the disks of {', '.join(owners)} as lost" * bool(owners)


@command(
    "pool accept-empty",
    prompt="Accept the storage of pool {name} as {kind}{losses}",
    resolve_arguments=_name_lost_disks,
)
async def accept_empty(
    session: Session,
    name: Name,
    node: Annotated[
        str,
        typer.Option(
            "--node",
            metavar="NODE",
            help="The node with the replaced drive. Required for a local pool.",
            autocompletion=node_names,
        ),
    ] = "",
) -> None:
    """Accept a replaced, empty drive or export of a pool.

    Mount the new file system at the pool's path first. The disks that were in the pool are recorded
    as lost, and 'blixard status' then shows how each VM gets its data back. No file is deleted.

    Examples:
        blixard pool accept-empty fast --node node2 --yes
    """
    kind = _accepted_as(await session.client.pool(name), node)
    reply = await session.client.accept_empty_pool(name, node=node)
    lines = [f"{name} is accepted as {kind}" if reply.changed else f"{name} is not empty"]
    for label, names in (("VMs with lost disks", reply.vms), ("lost volumes", reply.volumes)):
        if names:
            lines.append(f"{label}: {', '.join(names)}")
    if reply.vms or reply.volumes:
        lines.append("stop the guests that still run with 'blixard vm stop'")
        lines.append("'blixard status' shows how to get their data back")
    session.show_result(reply, _result(reply.pool, "\n".join(lines)))


@command("pool show")
async def show(session: Session, name: Name) -> None:
    """Show a storage pool and its state on each node.

    For a shared pool, the state includes the mount and whether fencing works.

    Examples:
        blixard pool show nas
    """
    pool = await session.client.pool(name)
    session.show(pool, lambda: _details(pool))


@command("pool list", watchable=True)
async def list_(session: Session) -> None:
    """List the storage pools.

    Examples:
        blixard pool list
    """
    pools = await session.client.pools()
    headers = ("NAME", "KIND", "PATH", "AVAILABLE ON", "DISKS", "FENCING")
    session.show_list(
        pools, [pool.spec.name for pool in pools], lambda: table(headers, map(_row, pools))
    )


def _given(nodes: list[str] | None, quotas: list[str] | None, **values: object) -> dict[str, Any]:
    if nodes:
        values["nodes"] = tuple(filter(None, nodes))
    if quotas:
        sizes = mapping(list(filter(None, quotas)), "--quota")
        values["quotas_mib"] = {
            tenant: 0 if size == "0" else size_mib(size) for tenant, size in sizes.items()
        }
    return {field: value for field, value in values.items() if value is not None}


def _given_connection(monitors: list[str] | None, **names: str | None) -> dict[str, Any]:
    addresses = tuple(",".join(monitors or ()).replace(",", " ").split())
    return {field: value for field, value in {"ceph_monitors": addresses, **names}.items() if value}


def _key(text: str | None) -> str:
    """Refuse an empty file, which the API would take as a request to keep the stored key."""
    if text is not None and not text.strip():
        raise invalid("", "the file of --ceph-key-file is empty")
    return text or ""


def _result(pool: Pool | None, summary: str) -> str:
    nodes = pool.nodes if pool else ()
    problems = (f"not available on {node.node}: {node.problem}" for node in nodes if node.problem)
    return "\n".join((summary, *problems, *_mount_notes(nodes)))


def _mount_notes(nodes: tuple[PoolNode, ...]) -> Iterator[str]:
    """Yield each distinct remark about the mounts once, with the nodes that it concerns."""
    notes: dict[tuple[str, str], list[str]] = {}
    for node in nodes:
        if node.fencing is PoolFencing.UNSAFE or (node.fencing_reason and not node.problem):
            notes.setdefault((f"fencing is {node.fencing}", node.fencing_reason), []).append(
                node.node
            )
        for warning in filter(None, (node.advice, node.warning)):
            notes.setdefault(("warning", warning), []).append(node.node)
    for (label, text), names in notes.items():
        yield f"{label} on {', '.join(names)}: {text}"


def _fencing(*nodes: PoolNode) -> str:
    """Return the worst verdict of the nodes that have the pool; '' for a local pool."""
    found = {node.fencing for node in nodes if node.file_system or not node.problem}
    worst_first = (PoolFencing.UNSAFE, PoolFencing.UNVERIFIED, PoolFencing.SAFE)
    return next((verdict.value for verdict in worst_first if verdict in found), "")


def _kind(spec: PoolSpec) -> str:
    if spec.is_rbd:
        return "rbd"
    return "shared" if spec.shared else "local"


def _row(pool: Pool) -> tuple[str, ...]:
    available = f"{sum(not node.problem for node in pool.nodes)} of {len(pool.nodes)} nodes"
    spec = pool.spec
    path = spec.ceph_pool or spec.path
    return spec.name, _kind(spec), path, available, str(pool.disks), _fencing(*pool.nodes)


def _sizes(sizes_mib: dict[str, int]) -> str:
    return ", ".join(f"{tenant} {format_mib(size)}" for tenant, size in sizes_mib.items())


def _node_row(node: PoolNode) -> tuple[str, ...]:
    sizes = (node.size_mib, node.free_mib)
    size, free = (format_bytes(mib << 20) if node.size_mib else "" for mib in sizes)
    return node.node, size, free, node.problem or "available"


def _details(pool: Pool) -> str:
    spec = pool.spec
    facts = (
        ("name", spec.name),
        ("kind", _kind(spec)),
        ("path", spec.path),
        ("Ceph monitors", ", ".join(spec.ceph_monitors or ())),
        ("Ceph pool", spec.ceph_pool or ""),
        ("data pool", spec.ceph_data_pool or ""),
        ("namespace", spec.ceph_namespace or ""),
        ("secure mode", "required" if spec.ceph_secure else ""),
        ("Ceph user", spec.ceph_user or ""),
        ("fencing", _fencing(*pool.nodes) if spec.is_rbd else ""),
        ("tenant", spec.tenant),
        ("disks", str(pool.disks)),
        ("used", _sizes(pool.used_mib)),
        ("quotas", _sizes(spec.quotas_mib)),
    )
    mounts = [
        (node.node, node.file_system, _fencing(node), ",".join(node.mount_options))
        for node in pool.nodes
        if node.file_system
    ]
    sections = (
        pairs(facts),
        table(("NODE", "SIZE", "FREE", "STATE"), map(_node_row, pool.nodes)),
        table(("NODE", "FILE SYSTEM", "FENCING", "OPTIONS"), mounts) if mounts else "",
        "\n".join(_mount_notes(pool.nodes)),
    )
    return "\n\n".join(filter(None, sections))
