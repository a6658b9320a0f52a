"""Rules for VMs, their run permits, snapshots, volumes and addresses. Start with `lifecycle`."""
