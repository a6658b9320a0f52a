"""Mutation tests. `generate` creates the mutants with mutmut, and `runner` tests them."""
