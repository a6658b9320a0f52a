"""RPCs that import, export and adopt VMs. Start with `archive`."""
