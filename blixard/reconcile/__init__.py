"""The control loops that bring each node's guests, volumes and images to the desired state.

Each loop watches the replicated state, acts, and proposes the result as a command. Most decisions
are pure functions, separate from the loops that do the I/O. The daemon passes each loop its
dependencies in one dataclass, whose name ends in `Ports`. The loops for membership, liveness, batch
operations (such as a drain) and migration deadlines act only while their node is the Raft leader.
Start with `blixard.reconcile.vm.loop`, `blixard.reconcile.vm.worker` and
`blixard.reconcile.vm.plan`.

A request to start a VM takes this path once its command is applied:

1. `ReconcileLoop` sees the new revision of the VM's record and wakes the VM's `VmWorker`.
2. The worker takes the VM's lock and reads the domain's observed state from the hypervisor.
3. `plan` compares the record with the observation and returns one step, here START.
4. The worker makes sure that the image is on this node and that the node has the run permit (the
   fencing token that allows one node to run the VM).
5. The worker starts the domain, observes it again, and proposes a `ReportVm` command.

Every step is planned from the current record and a fresh observation, so after a crash the worker
continues in the same way as after any other step.
"""
