"""Rules for dedicated cores and the other CPU settings of VMs. Start with `assignments`."""
