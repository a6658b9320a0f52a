"""The interface that every hypervisor backend implements. Start with `backend`."""
