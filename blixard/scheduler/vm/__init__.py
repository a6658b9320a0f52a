"""Plans the creation, cloning and update of a VM. Start with `update`."""
