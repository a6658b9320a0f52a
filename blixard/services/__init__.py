"""Implements the API methods and the request pipeline that every transport shares.

Start with `blixard.services.pipeline` (the stages of a call), `blixard.services.registry` (the
handler of each method), `blixard.services.base.context` (the call context that a handler receives)
and `blixard.services.base.node_context` (the components of the node that handlers use).

A CreateVm call runs as follows:

1. A transport authenticates the caller and decodes the request into a `Call`.
2. The `Router` forwards the call to the node that must run it, in this case the leader.
3. The `Pipeline` authorizes the call, validates the request and checks the request ID.
4. The pipeline waits until the local state includes every acknowledged change, and authorizes the
   call again.
5. The handler, `VmService.create_vm`, passes a decision function to `CallContext.commit`. The
   decision function uses `blixard.scheduler` to build a command from the current state.
6. `commit` authorizes and proposes the command. If a concurrent change conflicts with the command,
   `commit` calls the decision function again.
7. The handler builds the reply from the applied state, with `blixard.services.views.records`.

The reply means that the desired state is committed. The control loops in `blixard.reconcile` then
create the guest.
"""
