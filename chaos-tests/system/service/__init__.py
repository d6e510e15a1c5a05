"""PostgreSQL as a held instance, on servers that are containers under systemd. Start it with `run`."""
