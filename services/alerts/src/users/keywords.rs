//! Matches the keywords of a saved search against a listing's public text.
//!
//! A keyword is a phrase, or several separated by `|`. A leading `-` excludes it.

use platbook_criteria::make_singular;
use platbook_listing::{Listing, without_accents};

/// Returns the singular words in lowercase, each between spaces.
fn normalize(text: &str) -> String {
    let text = without_accents(text).to_lowercase().replace(['\'', '’'], "");
    let mut words = " ".to_string();
    for word in text.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty())
    {
        let start = words.len();
        words.push_str(word);
        make_singular(&mut words, start);
        words.push(' ');
    }
    words
}

/// The words of a listing.
pub(crate) struct Text(String);

impl Text {
    pub(crate) fn of(listing: &Listing<'_>) -> Text {
        let public = listing.clone().into_public();
        let mut words = normalize(&public.map(|it| it.address().to_string()).unwrap_or_default());
        // The two spaces between fields keep a phrase from spanning them.
        listing.for_each_public_text(|_, text| words += &normalize(text));
        Text(words)
    }

    pub(crate) fn has_all(&self, keywords: &[String]) -> bool {
        keywords.iter().all(|keyword| {
            let occurs = keyword.split('|').any(|phrase| self.0.contains(&normalize(phrase)));
            occurs != keyword.starts_with('-')
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_public_words_match_in_singular_and_plural() {
        let body = r#"{"PublicRemarks":"Café-style porches, a chef's kitchen.","City":"Kent",
            "PrivateRemarks":"lockbox"}"#;
        let text = Text::of(&platbook_listing::read(body.as_bytes()));
        for keyword in ["porch", "CAFE STYLE", "chefs kitchens", "pool|kent", "-pool", "-lockbox"] {
            assert!(text.has_all(&[keyword.to_string()]), "{keyword}");
        }
        for keyword in ["kit", "lockbox", "-pool|porch", "style cafe", "kent cafe"] {
            assert!(!text.has_all(&["porch".to_string(), keyword.to_string()]), "{keyword}");
        }
    }
}
