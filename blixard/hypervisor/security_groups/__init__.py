"""Enforces security groups on a host, with nftables.

See docs/design/networks.md#security-groups for the reasons.

`blixard.hypervisor.networks.security_policy` defines what a host must enforce. `ruleset` translates
a policy into nftables commands, and `nftables` loads the commands for the guests' tap devices,
which `taps` finds. `isolation` and `loopback` add the rules for a VM's setting `isolation`.
"""
