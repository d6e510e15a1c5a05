//! Serves one file read-only to one NBD client: the baseline of `doc/proto.md` in NetworkBlockDevice/nbd, with simple replies.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;

const OPTION_MAGIC: &[u8] = b"IHAVEOPT";
const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;
const FIXED_NEWSTYLE: u16 = 1;
/// `NBD_FLAG_HAS_FLAGS` and `NBD_FLAG_READ_ONLY`.
const READ_ONLY: u16 = 3;
/// Maximum read length. Clients may assume that this length is supported.
const READ_MAX: u32 = 32 << 20;

const OPT_EXPORT_NAME: u32 = 1;
const OPT_ABORT: u32 = 2;
const OPT_LIST: u32 = 3;
const OPT_INFO: u32 = 6;
const OPT_GO: u32 = 7;

const REP_ACK: u32 = 1;
const REP_SERVER: u32 = 2;
const REP_INFO: u32 = 3;
const REP_ERR_UNSUP: u32 = (1 << 31) + 1;

const CMD_READ: u16 = 0;
const CMD_WRITE: u16 = 1;
const CMD_DISC: u16 = 2;

const EPERM: u32 = 1;
const EIO: u32 = 5;
const EINVAL: u32 = 22;

/// Returns when the client disconnects. Every export name refers to this disk.
pub(crate) fn serve(from: &mut impl Read, to: &mut impl Write, disk: &File, bytes: u64) -> io::Result<()> {
    if !negotiate(from, to, bytes)? {
        return Ok(());
    }
    loop {
        expect(from, &REQUEST_MAGIC.to_be_bytes())?;
        let [_, _, command @ ..] = take::<4>(from)?;
        let (cookie, at) = (take::<8>(from)?, u64::from_be_bytes(take(from)?));
        let length = u32::from_be_bytes(take(from)?);
        let is_inside = at.checked_add(length.into()).is_some_and(|end| end <= bytes);
        let reply = match u16::from_be_bytes(command) {
            CMD_DISC => return Ok(()),
            CMD_WRITE => skip(from, length).map(|()| Err(EPERM))?,
            CMD_READ if is_inside && length <= READ_MAX => {
                let mut data = vec![0; length as usize];
                disk.read_exact_at(&mut data, at).map(|()| data).map_err(|_| EIO)
            }
            _ => Err(EINVAL),
        };
        let error = reply.as_ref().err().copied().unwrap_or(0);
        to.write_all(&[&REPLY_MAGIC.to_be_bytes()[..], &error.to_be_bytes(), &cookie].concat())?;
        to.write_all(&reply.unwrap_or_default())?;
    }
}

/// Runs the handshake. Returns false if the client gives up.
fn negotiate(from: &mut impl Read, to: &mut impl Write, bytes: u64) -> io::Result<bool> {
    to.write_all(&[b"NBDMAGIC", OPTION_MAGIC, &FIXED_NEWSTYLE.to_be_bytes()].concat())?;
    // Ignore the client's flags: the server offers no optional feature.
    take::<4>(from)?;
    let export = [&bytes.to_be_bytes()[..], &READ_ONLY.to_be_bytes()].concat();
    loop {
        expect(from, OPTION_MAGIC)?;
        let (option, length) = (take::<4>(from)?, u32::from_be_bytes(take(from)?));
        skip(from, length)?;
        let mut reply = |kind: u32, data: &[u8]| {
            let length = u32::try_from(data.len()).map_err(io::Error::other)?.to_be_bytes();
            to.write_all(
                &[&OPTION_REPLY_MAGIC.to_be_bytes()[..], &option, &kind.to_be_bytes(), &length, data]
                    .concat(),
            )
        };
        match u32::from_be_bytes(option) {
            OPT_EXPORT_NAME => return to.write_all(&[&export[..], &[0; 124]].concat()).map(|()| true),
            OPT_ABORT => return reply(REP_ACK, &[]).map(|()| false),
            // One export, whose name is empty.
            OPT_LIST => reply(REP_SERVER, &[0; 4]).and_then(|()| reply(REP_ACK, &[]))?,
            option @ (OPT_INFO | OPT_GO) => {
                // `NBD_INFO_EXPORT` is 0.
                reply(REP_INFO, &[&[0, 0][..], &export].concat())?;
                reply(REP_ACK, &[])?;
                if option == OPT_GO {
                    return Ok(true);
                }
            }
            _ => reply(REP_ERR_UNSUP, &[])?,
        }
    }
}

fn take<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

fn expect(from: &mut impl Read, magic: &[u8]) -> io::Result<()> {
    let mut found = vec![0; magic.len()];
    from.read_exact(&mut found)?;
    if found == magic { Ok(()) } else { Err(io::Error::other("the client does not speak NBD")) }
}

fn skip(from: &mut impl Read, length: u32) -> io::Result<()> {
    io::copy(&mut from.take(length.into()), &mut io::sink()).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const DATA: &[u8] = b"0123456789";
    /// Greeting, size, flags and padding.
    const HANDSHAKE: usize = 18 + 10 + 124;

    /// Returns the replies to these requests, and the disk's content afterwards. The file is open for writing.
    fn replies(requests: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let mut disk = tempfile::NamedTempFile::new().unwrap();
        disk.write_all(DATA).unwrap();
        let input = [&[0, 0, 0, 1], OPTION_MAGIC, &[0, 0, 0, 1, 0, 0, 0, 0], requests].concat();
        let mut output = vec![];
        serve(&mut input.as_slice(), &mut output, disk.as_file(), 10).ok();
        (output.split_off(HANDSHAKE), std::fs::read(disk.path()).unwrap())
    }

    fn request(command: u16, at: u64, length: u32) -> Vec<u8> {
        let head = [&REQUEST_MAGIC.to_be_bytes()[..], &[0, 0], &command.to_be_bytes(), b"a cookie"].concat();
        [&head[..], &at.to_be_bytes(), &length.to_be_bytes()].concat()
    }

    #[test]
    fn a_write_and_a_read_past_the_end_are_refused_and_the_next_read_is_served() {
        let write = [&request(CMD_WRITE, 2, 3)[..], b"abc"].concat();
        let requests =
            [write, request(CMD_READ, 8, 3), request(CMD_READ, u64::MAX, 1), request(CMD_READ, 2, 3)];
        let reply = |error: u32| [&REPLY_MAGIC.to_be_bytes()[..], &error.to_be_bytes(), b"a cookie"].concat();
        let expected = [reply(EPERM), reply(EINVAL), reply(EINVAL), reply(0), b"234".to_vec()].concat();
        assert_eq!(replies(&requests.concat()), (expected, DATA.to_vec()));
    }

    proptest! {
        #[test]
        fn nothing_that_a_client_sends_changes_the_disk(
            command in 0_u16..9,
            at in prop_oneof![0_u64..12, any::<u64>()],
            length in prop_oneof![0_u32..12, any::<u32>()],
            rest in any::<Vec<u8>>(),
        ) {
            prop_assert_eq!(replies(&[request(command, at, length), rest].concat()).1, DATA);
        }
    }
}
