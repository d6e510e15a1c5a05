//! Unpacks compressed arm64 kernels: `Image.gz`, and EFI zboot (Linux, drivers/firmware/efi/libstub/zboot-header.S).
//!
//! arm64's kexec_file_load takes only a plain `Image` (arch/arm64/kernel/kexec_image.c). Other formats are left unchanged; an x86 bzImage
//! unpacks itself.

use super::file_in_memory;
use flate2::read::GzDecoder;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

/// Maximum size of an unpacked kernel, in bytes. Distribution kernels are under 100 MiB.
pub(super) const KERNEL_MAX: u64 = 1 << 30;
/// The zboot header up to the end of the compression's name.
const HEADER: u64 = 0x38;

/// Returns the unpacked kernel, or `None` if the file is not packed.
pub(super) fn unpack(mut kernel: &File, size_max: u64) -> io::Result<Option<File>> {
    let mut header = vec![];
    kernel.rewind()?;
    kernel.take(HEADER).read_to_end(&mut header)?;
    let Some(start) = gzip_start(&header)? else { return Ok(None) };
    kernel.seek(SeekFrom::Start(start.into()))?;
    let mut plain = file_in_memory("kernel")?;
    if io::copy(&mut GzDecoder::new(kernel).take(size_max + 1), &mut plain)? > size_max {
        return Err(io::Error::other(format!(
            "the kernel unpacks to more than {size_max} bytes; check `kernel`"
        )));
    }
    Ok(Some(plain))
}

fn gzip_start(header: &[u8]) -> io::Result<Option<u32>> {
    match header {
        [0x1f, 0x8b, ..] => Ok(Some(0)),
        [b'M', b'Z', _, _, b'z', b'i', b'm', b'g', a, b, c, d, rest @ ..] => {
            // The payload's size and two reserved words come before the name.
            let name: Vec<u8> = rest.iter().skip(12).copied().take_while(|byte| *byte != 0).collect();
            match name.as_slice() {
                b"gzip" => Ok(Some(u32::from_le_bytes([*a, *b, *c, *d]))),
                other => Err(io::Error::other(format!(
                    "the agent cannot unpack an EFI zboot kernel compressed with {}; serve the uncompressed Image",
                    other.escape_ascii()
                ))),
            }
        }
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn gzip(text: &str) -> Vec<u8> {
        let mut packer = flate2::write::GzEncoder::new(vec![], flate2::Compression::fast());
        packer.write_all(text.as_bytes()).unwrap();
        packer.finish().unwrap()
    }

    fn zboot(compression: &str) -> Vec<u8> {
        let mut file = [b"MZ\0\0zimg", &300_u32.to_le_bytes()[..], &[1; 12], compression.as_bytes()].concat();
        file.resize(300, 0);
        [file, gzip("Image"), b"signature".to_vec()].concat()
    }

    fn unpacked(bytes: &[u8]) -> io::Result<Option<String>> {
        let mut file = file_in_memory("packed")?;
        file.write_all(bytes)?;
        let Some(mut plain) = unpack(&file, 8)? else { return Ok(None) };
        plain.rewind()?;
        io::read_to_string(plain).map(Some)
    }

    #[test]
    fn packed_kernels_are_unpacked_and_others_left_alone() {
        for packed in [gzip("Image"), zboot("gzip")] {
            assert_eq!(unpacked(&packed).unwrap().as_deref(), Some("Image"));
        }
        for plain in [&b""[..], b"MZ\xea\x07 a bzImage"] {
            assert_eq!(unpacked(plain).unwrap(), None);
        }
    }

    #[test]
    fn what_cannot_be_unpacked_is_refused() {
        assert!(unpacked(&zboot("zstd")).unwrap_err().to_string().contains("with zstd; serve"));
        assert!(unpacked(&gzip("a large Image")).unwrap_err().to_string().contains("more than 8 bytes"));
        assert!(unpacked(&zboot("gzip")[..314]).is_err());
    }
}
