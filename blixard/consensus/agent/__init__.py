"""Implements agents: nodes that replicate the state from any Raft member and never vote.

Start with `blixard.consensus.agent.agent`, which takes the place of the Raft core and driver on an
agent. `blixard.consensus.agent.follower` keeps the agent connected to a member, and
`blixard.consensus.agent.publisher` is the member's side of that connection.
"""
