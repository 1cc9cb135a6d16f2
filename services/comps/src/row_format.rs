//! The stored form of a row, and its earlier formats.

use anyhow::Result;
use platbook_protocol::{Zip, codec};
use platbook_valuation::remarks::vocabulary::Words;
use platbook_valuation::{Caveat, Details, Sale};

use crate::costs::Costs;
use crate::history::History;
use crate::origin::Origin;
use crate::profile::Profile;
use crate::row::{Exposure, Row};

/// The first byte of a row in format 3. Earlier rows start with an integer, which cannot.
const FORMAT_3: u8 = 0xff;
/// The same in format 6.
const FORMAT_6: u8 = 0xfe;
/// No further first byte is free, so this one follows [`FORMAT_6`]. That format continues with the
/// caveats, which are below 128.
const FORMAT_7: u8 = 0x87;
const FORMAT_8: u8 = 0x88;
/// The end of a row without a stated rent, sources or an office.
const NO_RENT_OR_ORIGIN: [u8; 3] = [0; 3];
/// The first byte of a home whose kinds of view are unknown.
const NO_VIEWS: u8 = 0;

/// A row in formats 1 and 2, whose last flag marks a distressed offer.
type EarlierRow = (Sale, String, Zip, String, bool, bool, bool, Option<Box<Profile>>);

impl Row {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(256);
        codec::encode_into(&(FORMAT_6, FORMAT_8, self), &mut bytes);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Row> {
        if let [FORMAT_6, FORMAT_8, row @ ..] = bytes {
            return Ok(codec::decode_borrowed(row)?);
        }
        if let [FORMAT_6, FORMAT_7, row @ ..] = bytes {
            return Ok(codec::decode_borrowed(&[row, &NO_RENT_OR_ORIGIN[..]].concat())?);
        }
        let mut completed = Vec::with_capacity(256);
        if let [format @ (FORMAT_3 | FORMAT_6), row @ ..] = bytes {
            completed.push(NO_VIEWS);
            completed.extend_from_slice(row);
            if *format == FORMAT_3 {
                codec::encode_into(&Words::default(), &mut completed);
            }
            let unknown = (Exposure::Unknown, Costs::default(), History::default());
            codec::encode_into(&unknown, &mut completed);
            completed.extend_from_slice(&NO_RENT_OR_ORIGIN);
            return Ok(codec::decode_borrowed(&completed)?);
        }
        codec::encode_into(&Details::default(), &mut completed);
        completed.extend_from_slice(bytes);
        let (mut sale, id, zip, address, is_locatable, allows_valuation, is_distressed, profile) =
            codec::decode_borrowed::<EarlierRow>(&completed)?;
        sale.home.set_caveats(is_distressed.then_some(Caveat::Distressed).into_iter().collect());
        Ok(Row {
            sale,
            id,
            zip,
            address,
            is_locatable,
            allows_valuation,
            profile,
            price_age: None,
            asking_price: None,
            words: Words::default(),
            exposure: Exposure::Unknown,
            costs: Costs::default(),
            history: History::default(),
            stated_rent: None,
            origin: Origin::default(),
        })
    }
}
