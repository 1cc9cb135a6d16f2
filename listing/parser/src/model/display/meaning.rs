//! Decides from the words of a name whether it is a display flag, and reads its value.

use super::words::*;
use super::{Subject, Verdict, json, value};

const VERBS: u32 = SHOW | ALLOW | HIDE | BLOCK;
const NEGATIVE: u32 = HIDE | BLOCK | PRIVATE | SECRET;
const SUBJECTS: u32 = LISTING | ADDRESS | PLACE | VALUATION | PHOTOS;
/// A name without any of these roles is not a flag.
const SIGNS: u32 = VERBS | NEGATIVE | OPT | CHANNEL | IDX | VOW | VALUATION | ADDRESS;

/// What a true value does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Polarity {
    Shows,
    Hides,
    /// The name does not tell, so neither value allows display.
    Unknown,
}

/// How little a value resembles that of a flag, in increasing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Oddity {
    /// A short code, or words that neither allow nor deny.
    Code,
    Text,
    /// An amount, a date, an address or a URL.
    Data,
}

/// The value of a possible flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Blank,
    Yes,
    No,
    /// Words such as `Public`.
    Allows,
    /// Words such as `Do not display`.
    Denies,
    /// Words such as `Yes without address`.
    DeniesAddress,
    Odd(Oddity),
}

impl Answer {
    pub(super) fn of(raw: &str) -> Answer {
        let mut only = None;
        let mut count = 0;
        let is_list = json::elements(raw, |element| {
            only = Some(element);
            count += 1;
        });
        let raw = match (is_list, only) {
            (Some(()), None) => return Answer::Blank,
            (_, Some(only)) if count == 1 => only,
            _ => raw,
        };
        match (value::boolean(raw), value::text(raw)) {
            (Ok(None), _) => Answer::Blank,
            (Ok(Some(true)), _) => Answer::Yes,
            (Ok(Some(false)), _) => Answer::No,
            (_, Ok(Some(text))) => Answer::of_text(&text),
            // `None` is Python's null, but also the choice to appear on no site.
            _ if raw.eq_ignore_ascii_case("\"none\"") => Answer::Odd(Oddity::Code),
            (_, Err(_)) if !raw.contains('{') => Answer::of_text(raw),
            _ => Answer::Odd(Oddity::Text),
        }
    }

    fn of_text(text: &str) -> Answer {
        if text.chars().nth(2).is_none() {
            return Answer::Odd(Oddity::Code);
        }
        if text.starts_with("http") || text.bytes().any(|byte| byte.is_ascii_digit()) {
            return Answer::Odd(Oddity::Data);
        }
        let words = Roles::of(text);
        let is_plain = !words.has(UNKNOWN | QUALIFIED | OTHER | UNSURE | EITHER);
        let is_denial = words.has(NOT) != words.has(NEGATIVE);
        let is_grant = is_plain && !words.has(NOT | NEGATIVE | PLACE);
        if words.has(AMENITY) && !words.has(ADDRESS) {
            // `Not included` describes a service.
            Answer::Odd(Oddity::Text)
        } else if is_plain && is_denial && words.has(ADDRESS) && !words.has(LISTING) {
            Answer::DeniesAddress
        } else if is_plain && is_denial && !words.has(PLACE) {
            Answer::Denies
        } else if is_grant && words.has(SHOW | ALLOW | YES | CHANNEL | IDX) {
            Answer::Allows
        } else if is_grant && words.has(VOW) {
            // A virtual office website requires a login.
            Answer::Denies
        } else if words.has(UNSURE | OPT | YES) || words.has(NOT) && words.has(SIGNS) {
            Answer::Odd(Oddity::Code)
        } else if text.contains(',') {
            Answer::Odd(Oddity::Data)
        } else {
            Answer::Odd(Oddity::Text)
        }
    }

    /// Returns `None` if the value is blank.
    pub(super) fn verdict(self, subject: Subject, polarity: Polarity) -> Option<Verdict> {
        Some(match (self, polarity) {
            (Answer::Blank, _) => return None,
            (Answer::Yes | Answer::Allows, Polarity::Shows) | (Answer::No, Polarity::Hides) => {
                Verdict::Allows
            }
            (Answer::DeniesAddress, Polarity::Shows) if subject == Subject::Listing => {
                Verdict::Denies(Subject::Address)
            }
            (Answer::No, Polarity::Shows)
            | (Answer::Yes, Polarity::Hides)
            | (Answer::Denies | Answer::DeniesAddress, _) => Verdict::Denies(subject),
            // Beside `OptOut`, a value such as `Internet` says what the seller opted out of.
            (Answer::Allows | Answer::Odd(_), _) | (_, Polarity::Unknown) => Verdict::Unreadable,
        })
    }
}

/// The roles of a name together with those of the objects around it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Name(Roles);

/// The reading of one name and value.
pub(super) struct Meaning {
    pub(super) subject: Subject,
    pub(super) polarity: Polarity,
    pub(super) verdict: Verdict,
    pub(super) is_clear: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Clarity {
    Clear,
    Unclear,
}

fn clear_if(condition: bool) -> Option<Clarity> {
    Some(if condition { Clarity::Clear } else { Clarity::Unclear })
}

impl Name {
    /// Returns the name of a member, as in `address.display`. Its own verb and subject take
    /// precedence over those of the object.
    pub(super) fn member(self, name: &str) -> Name {
        let own = Roles::of_name(name);
        let mut outer = self.0.0 & !UNKNOWN | if self.has(UNKNOWN) { QUALIFIED } else { 0 };
        if own.has(VERBS | NEGATIVE) {
            outer &= !(VERBS | NEGATIVE | OPT | NOT | KIND | VAGUE | AMENITY);
        }
        if own.has(SUBJECTS) {
            outer &= !SUBJECTS;
        }
        let unsure = if own.has(UNSURE) { UNKNOWN } else { 0 };
        Name(Roles(outer | own.0 | unsure))
    }

    fn has(self, roles: u32) -> bool {
        self.0.has(roles)
    }

    /// Returns whether the members of an object of this name could be the listing's flags.
    pub(super) fn may_hold_flags(self) -> bool {
        !self.has(OTHER | PHOTOS)
    }

    /// Returns whether an array of this name holds flags, rather than records of other things.
    pub(super) fn is_group(self) -> bool {
        self.has(GROUP | SHOW | OPT | SECRET) && self.may_hold_flags()
    }

    fn subject(self) -> Subject {
        if self.has(AND) && self.has(LISTING) {
            Subject::Listing
        } else if self.has(ADDRESS) {
            Subject::Address
        } else if self.has(VALUATION) {
            Subject::Valuation
        } else if self.has(PHOTOS) {
            Subject::Photos
        } else if self.has(PLACE) {
            Subject::Address
        } else {
            Subject::Listing
        }
    }

    fn polarity(self) -> Polarity {
        // `SuppressAddressDisplay` hides, whereas `privacy_show_address` shows.
        let hides = self.has(HIDE | BLOCK) || self.has(PRIVATE | SECRET) && !self.has(SHOW | ALLOW);
        // `Opt Out - No Internet` is not a double negative, but `Do Not Hide` is.
        let is_contradictory =
            self.has(EITHER) || hides && self.has(NOT) || !hides && self.has(PRIVATE);
        if is_contradictory {
            Polarity::Unknown
        } else if hides || self.has(NOT) {
            Polarity::Hides
        } else {
            Polarity::Shows
        }
    }

    fn is_qualified(self) -> bool {
        self.has(UNKNOWN | QUALIFIED)
    }

    fn has_channel(self) -> bool {
        self.has(CHANNEL | IDX | VOW) || self.has(AUDIENCE) && self.has(SHOW | HIDE)
    }

    /// Returns whether the name says both what is done, and to what or where.
    fn is_statement(self) -> bool {
        self.has(SHOW | HIDE) && (self.has(SUBJECTS) || self.has_channel())
            || self.has(ALLOW | BLOCK) && self.has_channel()
            || self.has(PRIVATE | SECRET) && self.has(LISTING | ADDRESS)
    }

    /// Returns `None` if the name is not that of a flag.
    fn clarity(self) -> Option<Clarity> {
        let is_amenity = self.has(AMENITY) && !self.has(VERBS | SECRET | IDX | VOW);
        let is_feature = self.has(PLACE) && !self.has(SHOW | HIDE | SECRET | ADDRESS);
        let is_plain = !self.is_qualified();
        match self.subject() {
            _ if is_amenity || is_feature => None,
            // Withholding these by mistake costs little, so they need no confirmation.
            Subject::Valuation => {
                let is_flag = self.has(VERBS)
                    || self.has_channel()
                    || !self.has(UNKNOWN) && self.has(YN | NOT)
                    || is_plain && !self.has(VAGUE);
                is_flag.then_some(Clarity::Clear)
            }
            Subject::Photos => {
                let is_flag = self.has(SHOW | HIDE)
                    || is_plain && (self.has(VERBS) || self.has_channel() && self.has(YN));
                is_flag.then_some(Clarity::Clear)
            }
            _ if self.is_statement() => clear_if(!self.has(UNKNOWN | KIND)),
            _ if is_plain => self.clarity_of_fragment(),
            _ => {
                let is_possible = self.has(HIDE | SECRET | IDX | VOW)
                    || self.has(SHOW) && (self.has(NOT) || self.has(YN) && !self.has(VAGUE))
                    || self.has(SYNDICATE | OPT) && self.has(NOT)
                    || self.has(CHANNEL) && self.has(LISTING | ADDRESS | NOT | PARTY | GROUP);
                is_possible.then_some(Clarity::Unclear)
            }
        }
    }

    /// Judges a name of known words that leaves out the verb, or both the subject and the channel.
    fn clarity_of_fragment(self) -> Option<Clarity> {
        if self.has(SHOW | HIDE) {
            // `HideOwner` may hide a name, but `OwnerOptOut` is the owner's choice.
            let is_about_party = self.has(PARTY) && !self.has(OPT);
            clear_if(!self.has(KIND) && !is_about_party && (!self.has(VAGUE) || self.has(NOT)))
        } else if self.has(IDX | VOW) {
            clear_if(!self.has(KIND | PRIVATE | SECRET))
        } else if self.has(SECRET) || self.has(PRIVATE) && !self.has(PARTY) {
            Some(Clarity::Unclear)
        } else if self.has(CHANNEL) {
            clear_if(self.has(YN | LISTING | ADDRESS)).filter(|_| !self.has(KIND))
        } else if self.has(ADDRESS) && self.has(ALLOW) {
            Some(Clarity::Clear)
        } else {
            let is_possible = self.has(ADDRESS) && self.has(BLOCK | YN | NOT)
                || self.has(ALLOW | BLOCK) && self.has(LISTING | OPT)
                || self.has(ALLOW) && self.has(PARTY | GROUP)
                || self.has(NOT) && self.has(OPT);
            is_possible.then_some(Clarity::Unclear)
        }
    }

    /// Returns the oddest value that still counts as an unreadable flag. `DisplayAddress` usually
    /// holds an address, whereas `DisplayAddressYN` is a flag whatever it holds.
    fn oddity_max(self, clarity: Clarity, polarity: Polarity) -> Option<Oddity> {
        let is_clear = clarity == Clarity::Clear;
        let is_command = self.has(VERBS)
            && (self.has_channel()
                || self.has(VALUATION)
                || self.subject() == Subject::Listing && self.has(LISTING)
                || self.has(ADDRESS) && self.has(VAGUE));
        if is_clear && (self.has(YN) || self.has(HIDE | NOT)) {
            Some(Oddity::Data)
        } else if is_clear && is_command || self.has(OPT) || self.has(YN) && self.is_statement() {
            Some(Oddity::Text)
        } else if self.has(PHOTOS | PLACE | VALUATION) {
            None
        } else {
            let is_coded = polarity != Polarity::Shows
                || self.has(SHOW | IDX | VOW) && !self.is_qualified()
                || self.has(CHANNEL) && self.has(LISTING) && !self.is_qualified()
                || self.has(VERBS) && self.has_channel();
            is_coded.then_some(Oddity::Code)
        }
    }

    /// Returns `None` unless this is a flag with a value.
    #[inline]
    pub(super) fn meaning(self, raw: &str) -> Option<Meaning> {
        if self.may_be_flag() { self.read(raw) } else { None }
    }

    pub(super) fn may_be_flag(self) -> bool {
        self.has(SIGNS) && !self.has(OTHER)
    }

    fn read(self, raw: &str) -> Option<Meaning> {
        let mut clarity = self.clarity()?;
        let mut polarity = self.polarity();
        let subject = self.subject();
        let answer = Answer::of(raw);
        let only = |roles: u32| !self.has((SIGNS | SUBJECTS | YN | NOT | PARTY) & !roles);
        // `idx` is also a row number.
        if only(IDX) && raw.trim_matches('"').parse::<f64>().is_ok() {
            if self.is_qualified() || matches!(answer, Answer::Odd(_)) {
                return None;
            }
            clarity = Clarity::Unclear;
        }
        // `Permission` lists audiences, and `permissions.edit` is about a user.
        if only(ALLOW) && answer != Answer::Denies {
            return None;
        }
        // `Privacy` is a heading for values such as `Public`.
        if answer == Answer::Allows && self.has(SECRET) && !self.has(HIDE | BLOCK | NOT) {
            polarity = Polarity::Shows;
        }
        let mut is_doubted = polarity == Polarity::Unknown;
        if let Answer::Odd(oddity) = answer {
            let oddity_max = self.oddity_max(clarity, polarity).filter(|max| oddity <= *max)?;
            is_doubted |= oddity_max == Oddity::Code;
        }
        let is_minor = matches!(subject, Subject::Valuation | Subject::Photos);
        let is_clear = is_minor || clarity == Clarity::Clear && !is_doubted;
        Some(Meaning { subject, polarity, verdict: answer.verdict(subject, polarity)?, is_clear })
    }
}
