"""Decides where and how a VM may run, using pure functions of the replicated state.

The package does no IO. A planner returns a command, which the caller proposes, so a request and its
dry run make the same decision. Start with `blixard.scheduler.plan`.

Creating a VM proceeds as follows:

1. `blixard.scheduler.plan.plan` receives the state and a `Wish`, the VM's desired state.
2. `blixard.scheduler.new_vm.outlined` fills in defaults and runs the node-independent checks.
3. `blixard.scheduler.placement.choose` tries nodes in the order of `blixard.scheduler.ranking`.
4. `blixard.scheduler.new_vm.create` checks one node and resolves volumes and addresses on it.
5. The first node that passes yields a `Plan` with a `CreateVm` command.

Other entry points: `blixard.scheduler.moves` (migration), `blixard.scheduler.drain`,
`blixard.scheduler.balancing` (rebalance), `blixard.scheduler.standbys` (replica placement),
`blixard.scheduler.vm_recovery` (failover) and `blixard.scheduler.backup_turns` (due backups).
"""
