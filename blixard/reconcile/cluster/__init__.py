"""Control loops for membership, failure detection and clock skew."""
