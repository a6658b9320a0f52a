"""Decides where and how a VM may run, using pure functions of the replicated state.

The package does no IO. A planner returns a command, which the caller proposes, so a request and its
dry run make the same decision. Start with `blixard.scheduler.plan`.

Creating a VM proceeds as follows:

1. `blixard.scheduler.plan.plan_vm` receives the state and a `DesiredVm`, the VM's desired state.
2. `blixard.scheduler.vm.create.draft_record` fills in defaults and runs the checks that do not
   depend on the node.
3. `blixard.scheduler.placement.filters.choose_node` tries nodes in the order of
   `blixard.scheduler.placement.scores`.
4. `blixard.scheduler.vm.create.plan_create` checks one node and resolves volumes and addresses on
   it.
5. The first node that passes yields a `VmPlan` with a `CreateVm` command.

Other entry points: `blixard.scheduler.migration.plan` (migration), `blixard.scheduler.drain.drain`,
`blixard.scheduler.drain.balance_plan` (rebalance), `blixard.scheduler.replication.targets` (replica
placement), `blixard.scheduler.replication.failover` (failover) and `blixard.scheduler.backup.due`
(due backups).
"""
