"""The types that the Raft log and the state snapshots store.

Start with `commands` (the log entries and the feature levels) and `records` (what `apply` writes).
For example, the leader appends a `commands.CreateVm`, whose spec is in the form that `stored_spec`
returns, and every node stores a `records.VmRecord`. The encoding of these types must stay stable.
"""
