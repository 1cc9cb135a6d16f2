//! Splits a name or a value into words, and reduces them to the roles that they play.
//!
//! Words are separated by punctuation, digits or a change of case. Exports often lose all three,
//! so a run of letters such as `displayflagaddress` is divided with the vocabulary.

use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::ops::Range;
use std::sync::LazyLock;

use xxhash_rust::xxh3::xxh3_64;

/// The roles of the words in a text, as a set of the bits below.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Roles(pub(super) u32);

pub(super) const SHOW: u32 = 1;
pub(super) const ALLOW: u32 = 1 << 1;
pub(super) const HIDE: u32 = 1 << 2;
/// The opposite of [`ALLOW`]. Like it, it says nothing about display by itself.
pub(super) const BLOCK: u32 = 1 << 3;
pub(super) const OPT: u32 = 1 << 4;
/// An adjective that also describes pools, roads and docks.
pub(super) const PRIVATE: u32 = 1 << 5;
pub(super) const SECRET: u32 = 1 << 6;
pub(super) const NOT: u32 = 1 << 7;
pub(super) const YES: u32 = 1 << 8;
/// A place of display, which may also be an amenity: `Internet`.
pub(super) const CHANNEL: u32 = 1 << 9;
pub(super) const IDX: u32 = 1 << 10;
pub(super) const VOW: u32 = 1 << 11;
/// A place of display only beside [`SHOW`] or [`HIDE`].
pub(super) const AUDIENCE: u32 = 1 << 12;
pub(super) const LISTING: u32 = 1 << 13;
pub(super) const ADDRESS: u32 = 1 << 14;
/// The address only beside [`SHOW`] or [`HIDE`]: a private street is no opt-out.
pub(super) const PLACE: u32 = 1 << 15;
pub(super) const VALUATION: u32 = 1 << 16;
pub(super) const PHOTOS: u32 = 1 << 17;
/// Marks a boolean.
pub(super) const YN: u32 = 1 << 18;
/// Marks an enumeration.
pub(super) const KIND: u32 = 1 << 19;
/// Names a collection of flags.
pub(super) const GROUP: u32 = 1 << 20;
pub(super) const PARTY: u32 = 1 << 21;
pub(super) const AMENITY: u32 = 1 << 22;
/// Has another common meaning: a home is also shown to visitors.
pub(super) const VAGUE: u32 = 1 << 23;
/// Names both polarities.
pub(super) const EITHER: u32 = 1 << 24;
pub(super) const AND: u32 = 1 << 25;
pub(super) const UNSURE: u32 = 1 << 26;
pub(super) const SYNDICATE: u32 = 1 << 27;
/// A subject that the model has no display flag for.
pub(super) const OTHER: u32 = 1 << 28;
pub(super) const UNKNOWN: u32 = 1 << 29;
/// An unknown word in a prefix or in the name of an enclosing object.
pub(super) const QUALIFIED: u32 = 1 << 30;

/// An entry may span two words of a name, as `optout` does.
const VOCABULARY: &[(u32, &str)] = &[
    (
        SHOW,
        "display displayed displayable displaying dsply publish published publishable publishing \
         visible viewable advertise advertised advertising advertisement advert",
    ),
    (SHOW | VAGUE, "show shown disp disclose disclosed reveal expose pub searchable"),
    (SHOW | KIND, "visibility publication"),
    (SHOW | CHANNEL, "permadv"),
    (
        ALLOW,
        "allow allowed allows permit permitted perm include incl participate participation \
         participating consent authorize authorized authorization approved ok enable enabled send \
         export eligible granted share exposure ad ads adv",
    ),
    (ALLOW | OPT, "optin optedin"),
    (ALLOW | GROUP, "permission permissions"),
    (ALLOW | CHANNEL, "oninternet tointernet onweb toweb onwebsite towebsite"),
    (ALLOW | SYNDICATE | UNKNOWN, "syndicate syndicated syndication"),
    (HIDE, "hide hidden suppress suppressed supress unpublish unpublished invisible"),
    (HIDE | VAGUE, "withhold withheld undisclosed suppression conceal mask masked redact redacted"),
    (HIDE | VAGUE, "obscure obscured obfuscate obfuscated blur blurred"),
    (HIDE | OPT, "optout optouts optedout optsout"),
    (HIDE | LISTING, "officeexclusive delayedmarketing"),
    (SHOW | HIDE | EITHER, "showhide hideshow"),
    (EITHER, "out"),
    (
        BLOCK,
        "blocked blockfrom prohibit prohibited restrict restricted restriction deny denied disable \
         disabled disallow disallowed remove omit forbid forbidden refused declined",
    ),
    // A block is otherwise part of a parcel's description.
    (BLOCK | CHANNEL, "blockinternet blockidx offinternet offweb"),
    (BLOCK | LISTING, "blocklisting"),
    (BLOCK | ADDRESS, "blockaddress"),
    (BLOCK | VALUATION, "blockavm"),
    (BLOCK | PRIVATE, "exclude excluded"),
    (
        PRIVATE,
        "private internal nonpublic notpublic unlisted pocket offline agentonly agentsonly \
         brokeronly memberonly membersonly participantonly participantsonly officeonly firmonly \
         mlsonly vowonly",
    ),
    (SECRET, "privacy confidential confidentiality secret anonymous embargo embargoed"),
    (NOT | OPT, "dont donot"),
    (NOT, "no not non cannot never without"),
    (YES, "yes"),
    (CHANNEL, "internet inet web website websites online www public publicly"),
    (IDX, "idx reciprocity"),
    (VOW, "vow"),
    (
        AUDIENCE,
        "site sites search feed feeds portal portals client clients consumer consumers customer \
         customers external externally everyone net",
    ),
    (LISTING, "listing listings list listed"),
    (ADDRESS, "address addresses addr adress"),
    (
        PLACE,
        "street streetname streetnumber streetnum streetno housenumber houseno location map geo \
         coordinates maplink mappin mapmarker",
    ),
    (VALUATION, "avm avms automatedvaluation autovaluation autoval"),
    (VALUATION | VAGUE, "valuation valuations estimate estimates zestimate"),
    (PHOTOS, "photo photos picture pictures image images"),
    (YN, "yn yesno flag indicator ind bool boolean"),
    (KIND, "status type level option mode code scope"),
    (GROUP, "flags settings options preferences compliance customfields"),
    (GROUP | UNKNOWN, "marketing mktg"),
    (UNKNOWN, "market"),
    (PARTY, "seller sellers owner owners homeowner vendor landlord"),
    (AMENITY, "included includes has available access ready"),
    (AND, "and or"),
    (UNSURE, "only partial partially limited maybe ask conditional draft inactive"),
    (
        OTHER,
        "agent agents agt office broker brokerage member franchise builder buyer tenant contact \
         email mail mailing sms phone call fax newsletter name names title label text remark \
         remarks comment comments commentary blog blogs blogging review reviews note notes \
         description desc reason instructions price prices cost fee fees rent tax taxes \
         compensation commission date time timestamp history days dom order sequence rank index \
         row count url link logo icon badge media tour video videos document documents \
         attachment openhouse showing showings sign lockbox room rooms unit units beds baths sqft \
         area direction directions school schools hoa association pool spa fence fencing road \
         water sewer yard beach pet pets fire service services speed provider providers \
         connection cable fiber wifi bidding auction payment payments application visiblefrom \
         nearby similar comps odata must zillow trulia realtor listhub ddf crea id key lot garden \
         deck patio balcony garage parking entrance dock door indoor outdoor secretary agreement \
         publicrecord publicrecords tv dsl gas disturb comm",
    ),
    (
        0,
        "is be can may should do to on in of for from by at as with the entire full all exact \
         automated automatic auto value property prop record mls data info information details \
         attributes properties fields standard root request requested directed keep make marked",
    ),
];
/// The length below which known words amid unknown letters are a coincidence: `shower`.
const RUN_LETTERS_MIN: usize = 6;
/// The maximum length of a provider's prefix such as `rets30_`.
const PREFIX_BYTES_MAX: usize = 12;
/// Longer text is neither the name nor the value of a flag.
pub(super) const TEXT_BYTES_MAX: usize = 160;
/// The number of names that each thread remembers.
const CACHED_NAMES_MAX: usize = 7_000;

/// The vocabulary by the first two letters of its words.
static WORDS: LazyLock<Vec<Vec<(&str, u32)>>> = LazyLock::new(|| {
    let mut buckets = vec![Vec::new(); 26 * 26];
    for (roles, words) in VOCABULARY {
        for word in words.split_whitespace() {
            buckets[bucket(word.as_bytes()).expect("a word has two letters")].push((word, *roles));
        }
    }
    buckets
});

fn bucket(letters: &[u8]) -> Option<usize> {
    let [first, second] = letters.first_chunk()?;
    Some(usize::from(first - b'a') * 26 + usize::from(second - b'a'))
}

/// Returns the length and the roles of each word that starts `letters`.
fn words_at(letters: &[u8]) -> impl Iterator<Item = (usize, u32)> {
    let words = bucket(letters).into_iter().flat_map(|bucket| &WORDS[bucket]);
    let found = words.filter(|(word, _)| letters.starts_with(word.as_bytes()));
    found.map(|(word, roles)| (word.len(), *roles))
}

fn word(letters: &[u8]) -> Option<u32> {
    words_at(letters).find(|(length, _)| *length == letters.len()).map(|(_, roles)| roles)
}

/// Divides a run of letters into as few words, and as few unknown letters, as possible.
fn divide(letters: &[u8]) -> u32 {
    const UNKNOWN_LETTER_COST: usize = 4;
    #[derive(Clone, Copy, Default)]
    struct Step {
        cost: usize,
        length: usize,
        roles: u32,
    }
    let mut best = vec![Step::default(); letters.len() + 1];
    for at in (0..letters.len()).rev() {
        let skip =
            Step { cost: best[at + 1].cost + UNKNOWN_LETTER_COST, length: 1, roles: UNKNOWN };
        let words = words_at(&letters[at..]).map(|(length, roles)| Step {
            cost: best[at + length].cost + 1,
            length,
            roles,
        });
        best[at] = words.chain([skip]).min_by_key(|step| step.cost).unwrap_or(skip);
    }
    let mut found = 0;
    let mut run = Step::default();
    let mut at = 0;
    while at < letters.len() {
        let step = best[at];
        at += step.length;
        if step.length > 1 {
            run = Step { length: run.length + step.length, roles: run.roles | step.roles, ..run };
        } else {
            found |= UNKNOWN | if run.length >= RUN_LETTERS_MIN { run.roles } else { 0 };
            run = Step::default();
        }
    }
    let is_words = run.length >= RUN_LETTERS_MIN || run.length == letters.len();
    found | if is_words { run.roles } else { 0 }
}

/// A word as the punctuation and the case of a text delimit it.
struct Token {
    /// Its place among the lowercase letters of the text.
    letters: Range<usize>,
    /// Its offset in the text.
    start: usize,
}

fn tokens(text: &[u8]) -> (Vec<u8>, Vec<Token>) {
    let mut letters = Vec::with_capacity(text.len());
    let mut tokens: Vec<Token> = Vec::new();
    for (at, byte) in text.iter().enumerate().filter(|(_, byte)| byte.is_ascii_alphabetic()) {
        let previous = at.checked_sub(1).map_or(b' ', |at| text[at]);
        // An acronym ends before the last capital: `IDXOpt`.
        let is_capital = byte.is_ascii_uppercase()
            && (previous.is_ascii_lowercase()
                || text.get(at + 1).is_some_and(u8::is_ascii_lowercase));
        let continues = previous.is_ascii_alphabetic() && !is_capital || previous == b'\'';
        letters.push(byte.to_ascii_lowercase());
        match tokens.last_mut().filter(|_| continues) {
            Some(token) => token.letters.end += 1,
            None => tokens.push(Token { letters: letters.len() - 1..letters.len(), start: at }),
        }
    }
    (letters, tokens)
}

/// Returns the length of a prefix, and the role of an unknown word in it. An acronym before a name
/// in another case is a provider's (`MRD_Internet`), and so is a short prefix. Any other may
/// qualify the name (`sauna_private`).
fn prefix(text: &[u8]) -> (usize, u32) {
    let is_end = |byte: &u8| matches!(byte, b'_' | b':' | b'.');
    let Some(end) = text.iter().take(PREFIX_BYTES_MAX).position(is_end) else { return (0, 0) };
    let has_lowercase = |part: &[u8]| part.iter().any(u8::is_ascii_lowercase);
    let is_provider = end <= 3 || !has_lowercase(&text[..end]) && has_lowercase(&text[end..]);
    (end, if is_provider { 0 } else { QUALIFIED })
}

/// Uses a hash as its own key.
#[derive(Default)]
struct Identity(u64);

impl Hasher for Identity {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64(bytes);
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

impl Roles {
    /// Returns whether any of the roles is present.
    pub(super) fn has(self, roles: u32) -> bool {
        self.0 & roles != 0
    }

    /// Like [`Roles::of`], but remembers the result, because every listing repeats the same names.
    pub(super) fn of_name(name: &str) -> Roles {
        thread_local! {
            static CACHE: RefCell<HashMap<u64, Roles, BuildHasherDefault<Identity>>> =
                RefCell::default();
        }
        CACHE.with_borrow_mut(|cache| {
            if cache.len() == CACHED_NAMES_MAX {
                cache.clear();
            }
            *cache.entry(xxh3_64(name.as_bytes())).or_insert_with(|| Roles::of(name))
        })
    }

    pub(super) fn of(text: &str) -> Roles {
        if text.len() > TEXT_BYTES_MAX {
            return Roles(OTHER);
        }
        // Without a change of case, a slash would divide these at the wrong place.
        let text =
            text.replace("y/n", " yn ").replace("Y/N", " YN ").replace("show/hide", " showhide ");
        let (letters, tokens) = tokens(text.as_bytes());
        let (prefix_bytes, prefix_role) = prefix(text.as_bytes());
        let mut found = 0;
        let mut rest = &tokens[..];
        while let [token, others @ ..] = rest {
            let own = &letters[token.letters.clone()];
            let pair = others.first().map(|next| &letters[token.letters.start..next.letters.end]);
            let joined = pair.and_then(word);
            rest = &others[usize::from(joined.is_some())..];
            let roles = match (joined, own) {
                (Some(roles), _) => roles,
                (None, [_]) => 0,
                // At the end of a name, this abbreviates `number`.
                (None, b"no") if rest.is_empty() => UNKNOWN,
                (None, _) => word(own).unwrap_or_else(|| divide(own)),
            };
            found |=
                if roles == UNKNOWN && token.start < prefix_bytes { prefix_role } else { roles };
        }
        Roles(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_word_has_two_entries() {
        for (roles, words) in VOCABULARY {
            for entry in words.split_whitespace() {
                assert_eq!(word(entry.as_bytes()), Some(*roles), "{entry}");
            }
        }
    }

    #[test]
    fn the_cache_gives_the_same_roles_after_it_overflows() {
        for number in 0..2 * CACHED_NAMES_MAX {
            assert_eq!(Roles::of_name(&format!("Hide{number}")), Roles(HIDE));
        }
    }
}
