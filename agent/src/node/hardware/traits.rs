//! Detects a node's traits, named as in OpenStack's os-traits: CPU, NIC and firmware features.
//!
//! An instance that needs AVX-512 crashes on a spare without it. A trait is reported only if a kernel file confirms it, so the node may
//! have traits that are not reported.
//!
//! The names are those of os-traits 3: hw/cpu/x86, hw/cpu/aarch64, hw/cpu (hyperthreading), hw/nic, storage/disk, compute/security. The
//! flags are those of arch/x86/include/asm/cpufeatures.h and Documentation/arch/arm64/elf_hwcaps.rst.

use super::{entries, is_port, text};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use vocabulary::{DiskKind, Disks, Trait};

/// The kernel's x86 CPU flags and their traits, most often required first. Flags that every server of the last ten years has (MMX to
/// SSE4.1) are omitted, because all traits must fit into one datagram.
const X86: [(&str, &str); 33] = [
    ("vmx", "HW_CPU_X86_VMX"),
    ("svm", "HW_CPU_X86_SVM"),
    ("avx2", "HW_CPU_X86_AVX2"),
    ("aes", "HW_CPU_X86_AESNI"),
    ("avx512f", "HW_CPU_X86_AVX512F"),
    ("sse4_2", "HW_CPU_X86_SSE42"),
    ("avx", "HW_CPU_X86_AVX"),
    ("fma", "HW_CPU_X86_FMA3"),
    ("bmi2", "HW_CPU_X86_BMI2"),
    ("sha_ni", "HW_CPU_X86_SHA"),
    ("sev", "HW_CPU_X86_AMD_SEV"),
    ("sev_es", "HW_CPU_X86_AMD_SEV_ES"),
    ("sgx", "HW_CPU_X86_SGX"),
    ("tdx_host_platform", "HW_CPU_X86_INTEL_TDX"),
    ("pdpe1gb", "HW_CPU_X86_PDPE1GB"),
    ("avx512bw", "HW_CPU_X86_AVX512BW"),
    ("avx512dq", "HW_CPU_X86_AVX512DQ"),
    ("avx512vl", "HW_CPU_X86_AVX512VL"),
    ("avx512cd", "HW_CPU_X86_AVX512CD"),
    ("avx512_vnni", "HW_CPU_X86_AVX512VNNI"),
    ("rtm", "HW_CPU_X86_TSX"),
    ("bmi1", "HW_CPU_X86_BMI"),
    ("abm", "HW_CPU_X86_ABM"),
    ("f16c", "HW_CPU_X86_F16C"),
    ("pclmulqdq", "HW_CPU_X86_CLMUL"),
    ("avx512ifma", "HW_CPU_X86_AVX512IFMA"),
    ("avx512vbmi", "HW_CPU_X86_AVX512VBMI"),
    ("avx512_vbmi2", "HW_CPU_X86_AVX512VBMI2"),
    ("avx512_bitalg", "HW_CPU_X86_AVX512BITALG"),
    ("avx512_vpopcntdq", "HW_CPU_X86_AVX512VPOPCNTDQ"),
    ("gfni", "HW_CPU_X86_AVX512GFNI"),
    ("vaes", "HW_CPU_X86_AVX512VAES"),
    ("vpclmulqdq", "HW_CPU_X86_AVX512VPCLMULQDQ"),
];
/// The flags and traits of a 64-bit ARM CPU.
const AARCH64: [(&str, &str); 10] = [
    ("sve", "HW_CPU_AARCH64_SVE"),
    ("aes", "HW_CPU_AARCH64_AES"),
    ("atomics", "HW_CPU_AARCH64_ATOMICS"),
    ("asimd", "HW_CPU_AARCH64_ASIMD"),
    ("asimddp", "HW_CPU_AARCH64_ASIMDDP"),
    ("asimdhp", "HW_CPU_AARCH64_ASIMDHP"),
    ("sha2", "HW_CPU_AARCH64_SHA2"),
    ("sha512", "HW_CPU_AARCH64_SHA512"),
    ("crc32", "HW_CPU_AARCH64_CRC32"),
    ("pmull", "HW_CPU_AARCH64_PMULL"),
];
/// Traits that do not come from a CPU flag. They are never dropped to save space.
const HYPERTHREADING: &str = "HW_CPU_HYPERTHREADING";
const SRIOV: &str = "HW_NIC_SRIOV";
const SECURE_BOOT: &str = "COMPUTE_SECURITY_UEFI_SECURE_BOOT";
const SSD: &str = "STORAGE_DISK_SSD";
const HDD: &str = "STORAGE_DISK_HDD";

/// Whether the firmware checks what it boots (UEFI 2.10 §3.3). The file has four bytes of attributes before the value
/// (Documentation/filesystems/efivarfs.rst).
const SECURE_BOOT_VARIABLE: &str = "sys/firmware/efi/efivars/SecureBoot-8be4df61-93ca-11d2-aa0d-00e098032b8c";

/// Returns all detected traits of this machine. `disks` are its built-in disks.
pub(super) fn detect(root: &Path, cpu_arch: &str, disks: &[Disks]) -> BTreeSet<Trait> {
    let (key, known): (&str, &[(&str, &str)]) = match cpu_arch {
        "x86_64" => ("flags", &X86),
        "aarch64" => ("Features", &AARCH64),
        _ => ("", &[]),
    };
    let flags = cpu_flags(root, key);
    let names = known.iter().filter(|(flag, _)| flags.contains(*flag)).map(|(_, word)| *word);
    // Whether SMT is currently active (Documentation/ABI/testing/sysfs-devices-system-cpu).
    let threads = text(&root.join("sys/devices/system/cpu/smt/active")).as_deref() == Some("1");
    let solid = |disks: &Disks| match disks.kind {
        DiskKind::Ssd | DiskKind::Nvme => true,
        DiskKind::Hdd => false,
    };
    let others = [
        threads.then_some(HYPERTHREADING),
        has_sriov(root).then_some(SRIOV),
        is_secure_boot(root).then_some(SECURE_BOOT),
        disks.iter().any(solid).then_some(SSD),
        disks.iter().any(|disks| !solid(disks)).then_some(HDD),
    ];
    names.chain(others.into_iter().flatten()).filter_map(|word| word.parse().ok()).collect()
}

/// The trait to drop first if not all fit. `None` if no remaining trait may be dropped.
pub fn least_important(traits: &BTreeSet<Trait>) -> Option<Trait> {
    let names = X86.iter().chain(&AARCH64).rev().filter_map(|(_, word)| word.parse().ok());
    names.into_iter().find(|word| traits.contains(word))
}

/// The flags of the first CPU. Servers do not mix CPU types (as Arm's big.LITTLE does).
fn cpu_flags(root: &Path, key: &str) -> BTreeSet<String> {
    let info = text(&root.join("proc/cpuinfo")).unwrap_or_default();
    let value = |line: &str| {
        let rest = line.strip_prefix(key)?.trim_start().strip_prefix(':')?;
        Some(rest.split_whitespace().map(str::to_owned).collect())
    };
    info.lines().filter(|_| !key.is_empty()).find_map(value).unwrap_or_default()
}

/// Whether any network port supports virtual functions (Documentation/ABI/testing/sysfs-bus-pci).
fn has_sriov(root: &Path) -> bool {
    let parts = |path: &Path| text(&path.join("device/sriov_totalvfs"))?.parse::<u32>().ok();
    entries(&root.join("sys/class/net"))
        .iter()
        .any(|path| is_port(path) && parts(path).is_some_and(|parts| parts > 0))
}

fn is_secure_boot(root: &Path) -> bool {
    let mut variable = [0; 5];
    let read =
        File::open(root.join(SECURE_BOOT_VARIABLE)).and_then(|mut file| file.read_exact(&mut variable));
    read.is_ok() && variable[4] == 1
}
