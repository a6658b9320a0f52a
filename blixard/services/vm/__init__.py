"""RPCs for VMs, snapshots and volumes. Start with `service`."""
