"""Authentication, authorization, certificates, encryption of secrets, and the audit log.

Start with `blixard.security.identity` (authentication) and `blixard.security.policy` (roles and
permissions). `blixard.security.pki` manages the node's certificate, `blixard.security.secretbox`
encrypts secrets in the cluster state, and `blixard.security.sandbox` confines programs that parse
untrusted disk images or policies.

The service layer uses this package as follows for a call with an API token:

1. `blixard.security.tokens.parse` splits the token into an ID and a secret.
2. `blixard.security.identity.from_token` checks the token against its record and returns a
   `Principal`.
3. `blixard.security.rate_limit.RateLimiter` applies the caller's rate limit.
4. `blixard.security.policy.check` authorizes the call by role and tenant. If the operator has
   defined Cedar policies, `blixard.security.cedar.PolicySet` evaluates them.
5. `blixard.security.audit.trail.AuditTrail` records the resulting change or the denial.
"""
