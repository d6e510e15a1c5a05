"""The trial of `make test-proofs`."""
