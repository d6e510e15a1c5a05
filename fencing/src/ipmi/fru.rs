//! A server's maker, model and serial number, from its FRU data (Platform Management FRU Information Storage Definition 1.0).

use super::commands::ReadCommand;
use crate::power::Description;
use ipmi_rs_core::connection::{IpmiCommand, Message, NetFn, NotEnoughData};

/// The byte that follows the last field of an area.
const END_OF_FIELDS: u8 = 0xc1;

/// Read FRU Data (IPMI 2.0 §34.2), of the server itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadFru {
    pub(super) offset: u16,
    pub(super) count: u8,
}

impl From<ReadFru> for Message {
    fn from(ReadFru { offset, count }: ReadFru) -> Message {
        let [low, high] = offset.to_le_bytes();
        Message::new_request(NetFn::Storage, 0x11, vec![0, low, high, count])
    }
}

impl IpmiCommand for ReadFru {
    type Output = Vec<u8>;
    type Error = NotEnoughData;

    fn parse_success_response(data: &[u8]) -> Result<Vec<u8>, NotEnoughData> {
        let (_count, bytes) = data.split_first().ok_or(NotEnoughData)?;
        Ok(bytes.to_vec())
    }
}

impl ReadCommand for ReadFru {}

/// Where an area's offset stands in the header, and where its fields begin.
#[derive(Clone, Copy)]
struct Area {
    in_header: usize,
    fields_at: usize,
}

/// Fields: part number, serial number.
const CHASSIS: Area = Area { in_header: 2, fields_at: 3 };
/// Fields: maker, name.
const BOARD: Area = Area { in_header: 3, fields_at: 6 };
/// Fields: maker, name, part number, version, serial number.
const PRODUCT: Area = Area { in_header: 4, fields_at: 3 };

/// A server that was built from parts describes only its board.
pub(super) fn describe(data: &[u8]) -> Description {
    let field = |area, number| field(data, area, number);
    let maker = field(PRODUCT, 0).or_else(|| field(BOARD, 0));
    let name = field(PRODUCT, 1).or_else(|| field(BOARD, 1));

    Description {
        model: Description::model_of(maker, name),
        firmware: None,
        serial: field(PRODUCT, 4).or_else(|| field(CHASSIS, 1)),
    }
}

/// `None` unless the field holds text in the encoding of eight bits.
fn field(data: &[u8], area: Area, number: usize) -> Option<String> {
    let start = usize::from(*data.get(area.in_header).filter(|it| **it != 0)?) * 8;
    let mut rest = data.get(start + area.fields_at..)?;

    for position in 0..=number {
        let (form, tail) = rest.split_first().filter(|(form, _)| **form != END_OF_FIELDS)?;
        let (bytes, following) = tail.split_at_checked(usize::from(form & 0x3f))?;
        rest = following;

        if position == number && form >> 6 == 3 {
            return Description::text(&String::from_iter(bytes.iter().copied().map(char::from)));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn area(head: &[u8], fields: &[&str]) -> Vec<u8> {
        let mut bytes = head.to_vec();
        for field in fields {
            bytes.push(0xc0 | u8::try_from(field.len()).unwrap());
            bytes.extend(field.bytes());
        }
        bytes.push(END_OF_FIELDS);
        bytes.resize(64, 0);
        bytes
    }

    #[test]
    fn the_product_comes_first_and_the_board_stands_in() {
        let board = area(&[1, 8, 0, 0, 0, 0], &["Boardmaker", "X11"]);
        let product = area(&[1, 8, 0], &["Acme", "R1  ", "P-1", "", "S12345"]);

        let whole = describe(&[&[1, 0, 0, 1, 9, 0, 0, 0][..], &board, &product].concat());
        assert_eq!((whole.model.as_deref(), whole.serial.as_deref()), (Some("Acme R1"), Some("S12345")));

        let bare = describe(&[&[1, 0, 0, 1, 0, 0, 0, 0][..], &board].concat());
        assert_eq!((bare.model.as_deref(), bare.serial), (Some("Boardmaker X11"), None));
    }

    proptest! {
        #[test]
        fn any_data_gives_printable_text_or_none(
            header in proptest::array::uniform8(0..4u8),
            rest in proptest::collection::vec(any::<u8>(), 0..200),
        ) {
            let Description { model, serial, .. } = describe(&[&header[..], &rest].concat());
            prop_assert!(!model.iter().chain(&serial).any(|it| it.contains(char::is_control)));
        }
    }
}
