"""Talks to the baseboard management controller (BMC) of a host.

Start with `controller`. Power is read and cut through the standard fence agents (`fence_agents`).
The agents cannot tell which host a BMC belongs to, so `identity` asks the BMC directly.
"""
