//! Tests of resume token compatibility and of invalid tokens.

use proptest::prelude::*;

use super::*;

fn golden() -> Token {
    let shards = [
        (ShardId(1), Position::Follow { seq: Seq(300) }),
        (ShardId(2), Position::State { seq: Seq(7), cursor: b"\x01key".to_vec() }),
        (ShardId(16), Position::State { seq: Seq(0), cursor: Vec::new() }),
    ];
    let cluster = ClusterId(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
    Token { cluster, incarnation: 1, epoch: 130, shards: shards.into() }
}

const CATCHING_UP: &str = "AXdmVUQzIhEA782riWdFIwEBggEBAQMFrAIEAWtlef1Db5M";
const GOLDEN: &str = "AXdmVUQzIhEA782riWdFIwEBggEDAQGsAgACBwQBa2V5DQIAADw4Z0g";

#[test]
fn tokens_match_the_released_format() {
    assert_eq!(golden().encode().unwrap(), GOLDEN);
    assert_eq!(Token::decode(GOLDEN), Ok(golden()));
}

#[test]
fn a_token_fits_the_maximum_number_of_shards() {
    let seq = Seq(1 << 41);
    let cursor = vec![7; CURSOR_BYTES_MAX];
    let position = |id| match id {
        // A router delivers rows from at most this many shards concurrently.
        0..8 => Position::CatchUp { after: Seq(seq.0 - 1), seq, cursor: cursor.clone() },
        _ => Position::Follow { seq },
    };
    let ids = (0..).take(SHARDS_MAX);
    let shards = ids.map(|id| (ShardId(id + 1), position(id))).collect();
    let (incarnation, epoch) = (u64::MAX, 1 << 41);
    let token = Token { cluster: ClusterId(7), incarnation, epoch, shards };
    assert_eq!(Token::decode(&token.encode().expect("it is short enough")), Ok(token));
}

#[test]
fn catch_up_tokens_match_the_released_format() {
    let cursor = b"\x01key".to_vec();
    let position = Position::CatchUp { after: Seq(5), seq: Seq(300), cursor };
    let token = Token { shards: [(ShardId(1), position)].into(), ..golden() };
    assert_eq!(token.encode().unwrap(), CATCHING_UP);
    assert_eq!(Token::decode(CATCHING_UP), Ok(token));
}

#[test]
fn each_fault_has_its_own_code() {
    let cluster = golden().cluster;
    let code = |text: &str| Token::decode_for(text, cluster, 1).map_err(|e| e.code());
    assert_eq!(code(GOLDEN), Ok(golden()));
    assert_eq!(code(""), Err(Code::BadToken));
    assert_eq!(code("beginning"), Err(Code::BadToken));
    assert_eq!(code(&GOLDEN[1..]), Err(Code::BadToken));
    assert_eq!(code(&format!("{GOLDEN}=")), Err(Code::BadToken));
    assert_eq!(code(&"A".repeat(TOKEN_BYTES_MAX + 1)), Err(Code::TokenTooLong));
    let other = Token { cluster: ClusterId(1), ..golden() }.encode().unwrap();
    assert_eq!(code(&other), Err(Code::TokenCluster));
    let restored = Token { incarnation: 2, ..golden() }.encode().unwrap();
    assert_eq!(code(&restored), Err(Code::TokenIncarnation));
    let mut newer = vec![VERSION + 1, 1, 2, 3];
    newer.extend_from_slice(&crc32c::crc32c(&newer).to_le_bytes());
    assert_eq!(code(&to_base64(&newer)), Err(Code::TokenVersion));
}

#[test]
fn encoding_an_oversized_token_fails() {
    let position = Position::State { seq: Seq(u64::MAX), cursor: vec![7; CURSOR_BYTES_MAX] };
    let shards = |count| (0..count).map(|i| (ShardId(i), position.clone())).collect();
    assert!(Token { shards: shards(20), ..golden() }.encode().is_ok());
    let found = Token { shards: shards(21), ..golden() }.encode().map_err(|e| e.code());
    assert_eq!(found, Err(Code::TokenTooLong));
    let follow = (0..440).map(|i| (ShardId(i * 3), Position::Follow { seq: Seq(u64::MAX) }));
    assert!(Token { shards: follow.collect(), ..golden() }.encode().is_ok());
}

fn position() -> impl Strategy<Value = Position> {
    let cursor = || proptest::collection::vec(any::<u8>(), 0..40);
    let catch_up = |(after, more, cursor): (u32, u32, Vec<u8>)| {
        let after = u64::from(after);
        let seq = Seq(after + 1 + u64::from(more));
        Position::CatchUp { after: Seq(after), seq, cursor }
    };
    prop_oneof![
        (any::<u32>(), any::<u32>(), cursor()).prop_map(catch_up),
        any::<u64>().prop_map(|seq| Position::Follow { seq: Seq(seq) }),
        (any::<u64>(), cursor())
            .prop_map(|(seq, cursor)| Position::State { seq: Seq(seq), cursor }),
    ]
}

fn token() -> impl Strategy<Value = Token> {
    let shards = proptest::collection::btree_map(any::<u32>().prop_map(ShardId), position(), 0..20);
    (any::<u128>(), any::<u64>(), any::<u64>(), shards).prop_map(
        |(cluster, incarnation, epoch, shards)| Token {
            cluster: ClusterId(cluster),
            incarnation,
            epoch,
            shards,
        },
    )
}

proptest! {
    #[test]
    fn tokens_round_trip(token in token()) {
        prop_assert_eq!(Token::decode(&token.encode().unwrap()), Ok(token));
    }

    #[test]
    fn corrupt_and_truncated_tokens_are_rejected(token in token(), at: prop::sample::Index) {
        let text = token.encode().unwrap();
        let mut bytes = text.clone().into_bytes();
        let bit = at.index(bytes.len() * 8);
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(flipped) = String::from_utf8(bytes) {
            prop_assert!(Token::decode(&flipped).is_err(), "{}", flipped);
        }
        prop_assert!(Token::decode(&text[..at.index(text.len())]).is_err());
    }

    #[test]
    fn decoding_never_panics(
        text: String, bytes in proptest::collection::vec(any::<u8>(), 0..99),
    ) {
        prop_assert!(Token::decode(&text).is_err());
        // Also try the bytes with a valid version and checksum.
        let mut sealed = vec![VERSION];
        sealed.extend_from_slice(&[0; 16]);
        sealed.extend_from_slice(&bytes);
        sealed.extend_from_slice(&crc32c::crc32c(&sealed).to_le_bytes());
        let text = to_base64(&sealed);
        if let Ok(token) = Token::decode(&text) {
            prop_assert_eq!(token.encode(), Ok(text));
        }
    }
}
