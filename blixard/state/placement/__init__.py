"""Rules for capacity, affinity, cordons and CPU baselines."""
