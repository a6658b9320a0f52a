"""Talks to the baseboard management controller (BMC) of a host.

Start with `controller`. `fence_agents` reads and cuts the power, and `identity` asks which host a
BMC belongs to. Both use `ipmi` for a BMC that is reached over IPMI instead of Redfish.
"""
