"""Commands for VMs, snapshots, volumes and networks. Start with `commands`."""
