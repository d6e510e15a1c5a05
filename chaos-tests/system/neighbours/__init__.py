"""PostgreSQL and an NFS server on one pair of QEMU machines, each under a writing client."""
