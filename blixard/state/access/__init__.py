"""Rules for tokens, policies and quotas."""
