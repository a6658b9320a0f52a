"""Blixard turns a few Linux hosts into one VM cluster that is managed with Ansible.

Each node runs the daemon `blixardd`. The nodes replicate the desired state with Raft and run VMs
with libvirt. ARCHITECTURE.md describes the layers. The entry points are `blixard.daemon.main` for
the daemon, `blixard.cli` for the command line and `blixard.client` for Python programs.

A request to start a VM takes these steps:

1. `blixard.client` sends the request, and `blixard.transport` receives it on a node.
2. `blixard.services` authenticates, authorizes and validates the request and proposes a command.
3. `blixard.consensus` commits the command to the replicated log.
4. `blixard.state` applies the command on every node, which changes the VM's desired state.
5. On the VM's node, `blixard.reconcile` sees the change and starts the domain through
`blixard.hypervisor`.
"""

__version__: str


def __getattr__(name: str) -> str:
    """Look up `__version__` lazily, because the lookup takes a third of the CLI's startup time."""
    if name != "__version__":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib.metadata import PackageNotFoundError, version  # noqa: PLC0415

    try:
        found = version("blixard")
    except PackageNotFoundError:  # a source checkout that is not installed
        found = "0+unknown"
    globals()["__version__"] = found
    return found
