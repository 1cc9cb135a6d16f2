//! Extracts the message bodies from a `ReceiveMessage` response in one pass.
//!
//! A body is JSON inside a JSON string, so about every tenth byte is an escaped quote. General
//! decoders handle each escape separately, which made them the ingester's largest cost. Everything
//! other than the bodies is small and is left to `serde_json`.

use std::cell::Cell;

use wide::u8x16;

/// The name of the field whose values are extracted, with its quotes.
const BODY: &[u8] = b"\"Body\"";
/// The nesting depth of a message: the response, its array of messages and the message.
const MESSAGE_DEPTH: usize = 3;
/// Number of bytes that are examined at once.
const WORD: usize = size_of::<u8x16>();
/// Number of bytes that are decoded at once if their only escapes are quotes and slashes.
const BLOCK: usize = 4 * WORD;
/// The usual size of a full response without its bodies.
const OUTLINE_BYTES: usize = 8 << 10;
/// A larger scratch buffer is freed after use.
const SCRATCH_BYTES_MAX: usize = 512 << 10;

thread_local! {
    /// Receives each decoded string. It is reused, because a new buffer would have to be zeroed.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Returns the response with each body replaced by its index, and the bodies. Returns `None` if a
/// string is malformed.
pub(super) fn split_bodies(response: &[u8]) -> Option<(Vec<u8>, Vec<String>)> {
    let mut scratch = SCRATCH.take();
    scratch.resize(scratch.len().max(response.len() + WORD), 0);
    let split = split_with(response, &mut scratch);
    if scratch.len() <= SCRATCH_BYTES_MAX {
        SCRATCH.set(scratch);
    }
    split
}

fn split_with(response: &[u8], scratch: &mut [u8]) -> Option<(Vec<u8>, Vec<String>)> {
    let (mut outline, mut bodies) = (Vec::with_capacity(OUTLINE_BYTES), Vec::new());
    let (mut at, mut depth, mut is_body) = (0, 0_usize, false);
    while let Some(&byte) = response.get(at) {
        if byte != b'"' {
            match byte {
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth = depth.checked_sub(1)?,
                _ => {}
            }
            is_body &= byte == b':' || byte.is_ascii_whitespace();
            outline.push(byte);
            at += 1;
            continue;
        }
        let (read, written) = unescape(&response[at + 1..], scratch)?;
        let literal = &response[at..at + 1 + read];
        if is_body {
            outline.extend_from_slice(bodies.len().to_string().as_bytes());
            bodies.push(simdutf8::basic::from_utf8(&scratch[..written]).ok()?.to_owned());
        } else {
            outline.extend_from_slice(literal);
        }
        is_body = !is_body && depth == MESSAGE_DEPTH && literal == BODY;
        at += literal.len();
    }
    Some((outline, bodies))
}

/// Decodes a string up to and including its closing quote, and returns the numbers of bytes read
/// and written. `out` must be at least [`WORD`] bytes longer than `text`.
fn unescape(text: &[u8], out: &mut [u8]) -> Option<(usize, usize)> {
    let (mut read, mut written) = (0, 0);
    // A block that needs the general loop is not examined again.
    let mut next_block = 0;
    loop {
        if read >= next_block {
            while let Some(from) = text[read..].first_chunk()
                && let Some(to) = out[written..].first_chunk_mut()
                && let Some((taken, given)) = unescape_quotes(from, to)
            {
                (read, written) = (read + taken, written + given);
            }
            next_block = read + BLOCK;
        }
        if let Some(word) = text.get(read..)?.first_chunk::<WORD>() {
            // Copying a whole word is faster than copying only the bytes before the next escape.
            out[written..written + WORD].copy_from_slice(word);
            let plain = plain_bytes(u8x16::from_array(*word));
            (read, written) = (read + plain, written + plain);
            if plain == WORD {
                continue;
            }
        }
        let (byte, length) = match *text.get(read..)? {
            [b'"', ..] => return Some((read + 1, written)),
            [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (byte, 2),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', b'b', ..] => (0x08, 2),
            [b'\\', b'f', ..] => (0x0c, 2),
            [b'\\', ..] => {
                let (character, length) = unicode_escape(&text[read..])?;
                written += character.encode_utf8(&mut out[written..]).len();
                read += length;
                continue;
            }
            [byte, ..] => (byte, 1),
            [] => return None,
        };
        out[written] = byte;
        (read, written) = (read + length, written + 1);
    }
}

/// Decodes the first block of `text`, and returns the numbers of bytes read and written. Returns
/// `None` if it has the end of the string, or an escape other than that of a quote or a slash.
#[inline]
fn unescape_quotes(text: &[u8; 2 * BLOCK], out: &mut [u8; 2 * BLOCK]) -> Option<(usize, usize)> {
    let (words, _) = text.as_chunks::<WORD>();
    let mask = |byte: u8| {
        let bits = |at: usize| u64::from(u8x16::from_array(words[at]).simd_eq(byte).to_bitmask());
        bits(0) | bits(1) << WORD | bits(2) << (2 * WORD) | bits(3) << (3 * WORD)
    };
    let mut backslashes = mask(b'\\');
    let escaped = backslashes << 1;
    let quotes = mask(b'"');
    if quotes != escaped && quotes != escaped & !mask(b'/') {
        return None;
    }
    // An escape that begins in the last byte is left to the next block.
    let read = BLOCK - (backslashes >> (BLOCK - 1)) as usize;
    out[..BLOCK].copy_from_slice(&text[..BLOCK]);
    let mut removed = 0;
    while backslashes != 0 {
        // Copies of a fixed size need no branch. Each overwrites the excess of the previous one.
        let at = backslashes.trailing_zeros() as usize;
        out[at - removed..][..BLOCK].copy_from_slice(&text[at + 1..][..BLOCK]);
        removed += 1;
        backslashes &= backslashes - 1;
    }
    Some((read, BLOCK - removed))
}

/// Returns the number of bytes before the first quote or backslash.
fn plain_bytes(word: u8x16) -> usize {
    let stops = (word.simd_eq(b'"') | word.simd_eq(b'\\')).to_bitmask();
    (stops.trailing_zeros() as usize).min(WORD)
}

/// Decodes `\uXXXX` or a surrogate pair, and returns the character and the length of the escape.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        let push =
            |unit: u16, digit: &u8| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16);
        digits.iter().try_fold(0, push)
    };
    let character = char::decode_utf16([Some(unit(0)?), unit(6)].into_iter().flatten()).next()?;
    character.ok().map(|character| (character, 6 * character.len_utf16()))
}

/// Checks that the bodies equal those that `serde_json` decodes, if it accepts the input.
pub(crate) fn check_against_serde(input: &[u8]) {
    let split = split_bodies(input);
    let Ok(expected) = serde_json::from_slice::<serde_json::Value>(input) else { return };
    let (outline, bodies) = split.expect("valid JSON is accepted");
    let outline: serde_json::Value = serde_json::from_slice(&outline).expect("the outline is JSON");
    for (at, message) in expected["Messages"].as_array().into_iter().flatten().enumerate() {
        let index = outline["Messages"][at]["Body"].as_u64();
        if let (Some(body), Some(index)) = (message["Body"].as_str(), index) {
            assert_eq!(bodies[index as usize], body);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn only_the_bodies_of_messages_are_extracted() {
        let response = r#"{"Body":"a","Messages":[{"MessageId":"Body",
            "Body" : "\"\u00e9\ud83d\ude00",
            "MessageAttributes":{"Body":{"StringValue":"}"}}},{"Body":null,"x":"y"},{"Body":""}]}"#;
        let (outline, bodies) = split_bodies(response.as_bytes()).unwrap();
        assert_eq!(bodies, ["\"é😀", ""]);
        let expected = response.replace(r#""\"\u00e9\ud83d\ude00""#, "0").replace(r#""""#, "1");
        assert_eq!(String::from_utf8(outline).unwrap(), expected);
    }

    #[test]
    fn any_escape_may_fall_anywhere_in_a_block() {
        let usual = ["a", "bcdefgh", "/", "é", r#"\""#, r"\/"];
        let mut random = StdRng::seed_from_u64(1);
        for rare in ["", r#"\""#, r"\\", r#"\\\""#, r"\\/", r"\n", r"\ud83d\ude00", r"\x"] {
            for offset in 0..2 * BLOCK {
                let mut run = |count| -> String {
                    (0..count).map(|_| usual[random.random_range(0..usual.len())]).collect()
                };
                let plain = "x".repeat(offset);
                let text = format!(r#""{plain}{rare}{}{rare}{}""#, run(90), run(offset));
                let response = format!(r#"{{"Messages":[{{"Body":{text}}},{{"Body":{text}}}]}}"#);
                let expected = serde_json::from_str::<String>(&text).ok().map(|one| vec![one; 2]);
                let found = split_bodies(response.as_bytes()).map(|(_, bodies)| bodies);
                assert_eq!(found, expected, "{text}");
            }
        }
    }

    #[test]
    fn random_and_damaged_strings_decode_as_in_serde_json() {
        let pieces = [
            "a",
            "0123456789abcde",
            "é",
            "😀",
            "#]",
            r#"\""#,
            r"\\",
            r"\/",
            r"\n",
            r"\r",
            r"\t",
            r"\b",
            r"\f",
            r"\u0041",
            r"\u20AC",
            r"\ud83d\ude00",
            r"\ud83d",
            r"\u12",
            r"\x",
        ];
        let mut random = StdRng::seed_from_u64(1);
        for round in 0..2_000 {
            let choices = if round % 2 == 0 { pieces.len() } else { pieces.len() - 3 };
            let piece = |_| pieces[random.random_range(0..choices)];
            let text: String = (0..round % 23).map(piece).collect();
            let response = format!(r#"{{"Messages":[{{"Body":"{text}"}}]}}"#).into_bytes();
            let expected = serde_json::from_str::<String>(&format!("\"{text}\"")).ok();
            let found = split_bodies(&response).map(|(_, mut bodies)| bodies.remove(0));
            assert_eq!(found, expected, "{text}");
            let mut damaged = response.clone();
            damaged[random.random_range(0..response.len())] = random.random();
            check_against_serde(&damaged);
            check_against_serde(&response[..random.random_range(0..response.len())]);
        }
    }
}
