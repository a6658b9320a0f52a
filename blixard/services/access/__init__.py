"""RPCs for tokens, policies and quotas."""
