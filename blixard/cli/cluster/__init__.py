"""Commands for the cluster, its nodes, placement rules and certificates."""
