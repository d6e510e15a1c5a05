//! The mount options that a node accepts without an entry in `[hold]`.
//!
//! An ordinary option reaches nothing but its own volume. These are left out, like every unknown option:
//!
//! * those that name another device or file: `journal_dev`, `journal_path`, `logdev`, `rtdev`, `device`, `source` and `verity.*`;
//! * those that make mount(8) set up a loop device: `sizelimit` and `encryption`;
//! * those that name another NFS server or a key of the node: `addr`, `mountaddr`, `mounthost`, `cert_serial` and `privkey_serial`;
//! * those for kernel developers, such as `abort` and `test_dummy_encryption`.

/// mount(8), "Filesystem-independent mount options".
const GENERAL: &str = "_netdev async atime auto context defcontext diratime dirsync exec fscontext group iversion lazytime loud mand \
    noatime noauto nodev nodiratime noexec noiversion nolazytime nomand norelatime nostrictatime nosuid nosymfollow nouser owner private \
    relatime ro rootcontext rprivate rshared rslave runbindable rw seclabel shared silent slave strictatime symfollow sync unbindable \
    user users";

/// ext4(5), and `ext4_param_specs` in the kernel's `fs/ext4/super.c`. The kernel takes a quota file only from the volume's root.
const EXT: &str = "acl auto_da_alloc barrier bh block_validity bsddf bsdgroups check commit data data_err dax debug delalloc \
    dioread_lock dioread_nolock discard errors grpid grpjquota grpquota i_version init_itable inlinecrypt inode_readahead_blks \
    journal_async_commit journal_checksum journal_ioprio jqfmt max_batch_time max_dir_size_kb mb_optimize_scan mblk_io_submit \
    min_batch_time minixdf no_mbcache no_prefetch_block_bitmaps noacl noauto_da_alloc nobarrier nobh noblock_validity nocheck \
    nodelalloc nodioread_nolock nodiscard nogrpid noinit_itable nojournal_checksum noload nombcache nomblk_io_submit noquota norecovery \
    noreservation nouid32 nouser_xattr nowarn_on_error oldalloc orlov prefetch_block_bitmaps prjquota quota reservation resgid resuid \
    sb stripe sysvgroups user_xattr usrjquota usrquota warn_on_error";

/// xfs(5), and `xfs_fs_parameters` in `fs/xfs/xfs_super.c`, without those that ext4 has too.
const XFS: &str = "allocsize attr2 filestreams gqnoenforce gquota ikeep inode32 inode64 largeio lifetime logbsize logbufs \
    max_atomic_write max_open_zones noalign noattr2 noikeep nolargeio nolifetime nouuid pqnoenforce pquota qnoenforce sunit swalloc \
    swidth uqnoenforce uquota wsync";

/// btrfs(5), and `btrfs_fs_parameters` in `fs/btrfs/super.c`, likewise. `subvol` is a path within the volume.
const BTRFS: &str = "autodefrag clear_cache compress compress-force datacow datasum degraded enospc_debug fatal_errors flushoncommit \
    inode_cache max_inline metadata_ratio noautodefrag nodatacow nodatasum noenospc_debug noflushoncommit noinode_cache nologreplay \
    nospace_cache nossd nossd_spread notreelog recovery rescan_uuid_tree rescue skip_balance space_cache ssd ssd_spread subvol subvolid \
    thread_pool treelog usebackuproot user_subvol_rm_allowed";

/// nfs(5), and `nfs_fs_parameters` in `fs/nfs/fs_context.c`, likewise.
const NFS: &str = "ac acdirmax acdirmin acregmax acregmin actimeo alignwrite bsize clientaddr cto fg fsc hard intr local_lock lock \
    lookupcache max_connect migration minorversion mountport mountproto mountvers namlen nconnect nfsvers noac noalignwrite nocto nofsc \
    nointr nolock nomigration noposix nordirplus noresvport nosharecache nosoftreval notrunkdiscovery port posix proto rdirplus rdma \
    resvport retrans retry rsize sec sharecache sloppy soft softerr softreval tcp timeo trunkdiscovery udp v2 v3 v4 v4.0 v4.1 v4.2 vers \
    write wsize xprtsec";

/// `option` is one option, perhaps with a value. The volume's type may not be known yet, so that of any file system counts.
pub(super) fn is_ordinary(option: &str) -> bool {
    let name = option.split_once('=').map_or(option, |(name, _)| name);
    [GENERAL, EXT, XFS, BTRFS, NFS].iter().flat_map(|it| it.split(' ')).any(|it| it == name)
}
