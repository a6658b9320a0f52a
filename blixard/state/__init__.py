"""The replicated state of the cluster and the rules that change it.

The package does no I/O and reads no clock, so every node computes the same state from the same log.
Start with `blixard.state.cluster` (the tables), `blixard.state.apply` (the entry point) and
`blixard.state.commands` (the rule for each command). `blixard.state.codec` encodes snapshots.

A committed command that creates a VM takes this path:

1. `blixard.state.machine.StateMachine.apply` decodes the log entry and calls `apply`.
2. `apply` advances the state's clock and returns the stored result if the request is a repeat.
3. `apply` checks that the proposer (the node that submitted the command) is a member, and checks
   the quotas and the cordons.
4. `blixard.state.vm.lifecycle.create` checks that the VM can still be created as planned, because
   the state may have changed since the proposer built the command.
5. `blixard.state.tables.vms.put` stores the record and updates the indexes.
6. `apply` checks the node's capacity and stores the result under the request ID.

A rule rejects a command by raising `Refused`. The code CONFLICT means that the command was built
from stale state, and the proposer then builds a new command. The text of any other refusal is
stored in the state, which must be identical on all nodes. So change that text only under a new
feature level. A feature level is a version of the rules that becomes active once every node
supports it.
"""
