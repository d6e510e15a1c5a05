"""The trials of `make test-sites`."""
