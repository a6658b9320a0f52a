"""Rules for the CPU settings of VMs. Start with `assignments`."""
