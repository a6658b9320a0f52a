"""Implements agent nodes, which replicate the state from any Raft member and never vote.

Start with `blixard.consensus.agent.agent`, which takes the place of the Raft core and driver on an
agent node. `blixard.consensus.agent.follower` keeps the agent node connected to a member, and
`blixard.consensus.agent.publisher` is the member's side of that connection.
"""
