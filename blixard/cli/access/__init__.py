"""Commands for tokens, client certificates, policies, quotas and the audit log."""
