"""Immutable data types shared by all layers: VMs, images, nodes, commands and errors.

The package performs no I/O. Start with `blixard.model.vm` (a VM's spec and status),
`blixard.model.errors` (the error type) and `blixard.model.requests` (the API's messages).
`replicated` holds the commands and records of the replicated state, `syntax` the parsers and
validators of user input, and `formats` the VM archive and similar data formats.

The types appear in this order when a client creates a VM:

1. The client sends a `CreateVmRequest` that contains a `VmSpec`.
2. The node validates the spec with `blixard.model.syntax.validate`.
3. The leader appends a `CreateVm` command (`blixard.model.replicated.commands`) to the Raft log.
4. Every node applies the command and stores a `VmRecord` (`blixard.model.replicated.records`).
5. The client receives a `Vm`, which is the public view of that record, or a `BlixardError`.

Commands and the types named ``...Record`` are stored in the log and in state snapshots. Their
encoding must stay stable. A field that is added later therefore defaults to UNSET, because msgspec
does not encode an UNSET field.
"""
