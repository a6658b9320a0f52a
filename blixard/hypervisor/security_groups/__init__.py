"""Enforces security groups on a host, with nftables.

`policy` defines what a host must enforce, `ruleset` translates a policy into nftables commands, and
`nftables` loads the commands for the guests' tap devices, which `taps` finds. See decision 102.
"""
