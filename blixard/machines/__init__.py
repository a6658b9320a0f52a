"""Machines of other hypervisors: their descriptions read, and fitted to a VM's spec. Pure."""
