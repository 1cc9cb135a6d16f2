//! Projects a listing to selected top-level fields without building a JSON tree.

use platbook_listing::PUBLIC_MARK;
use platbook_parser::outline::for_each_field;
use platbook_server::View;

/// Field names in request order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Fields(Vec<Box<str>>);

impl Fields {
    /// Parses a comma-separated list, ignoring empty and duplicate names.
    pub(crate) fn parse(text: &str) -> Fields {
        let mut names: Vec<Box<str>> = Vec::new();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            if !names.iter().any(|known| **known == *name) {
                names.push(name.into());
            }
        }
        Fields(names)
    }

    /// Keeps the mark of a public view, so that no selection of its fields can be written back.
    pub(crate) fn in_view(mut self, view: View) -> Fields {
        self.0.extend((view == View::Public).then(|| PUBLIC_MARK.into()));
        self
    }

    /// Appends the selected fields of `listing` in their original order, including each repetition
    /// of a name. Input that is not a minified object is appended unchanged.
    pub(crate) fn project(&self, listing: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        if self.try_project(listing, out).is_none() {
            out.truncate(start);
            out.extend_from_slice(listing);
        }
    }

    fn try_project(&self, listing: &[u8], out: &mut Vec<u8>) -> Option<()> {
        // Most names differ from every selected one in their length or last letter.
        let sketch =
            |name: &[u8]| (name.len() * 37 + usize::from(*name.last().unwrap_or(&0))) % 256;
        let mut sketches = [false; 256];
        self.0.iter().for_each(|name| sketches[sketch(name.as_bytes())] = true);
        out.push(b'{');
        let start = out.len();
        for_each_field(listing, |name, field| {
            if sketches[sketch(name)] && self.0.iter().any(|wanted| wanted.as_bytes() == name) {
                if out.len() > start {
                    out.push(b',');
                }
                out.extend_from_slice(field);
            }
        })?;
        out.push(b'}');
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(fields: &str, listing: &str) -> String {
        let mut out = b"before".to_vec();
        Fields::parse(fields).project(listing.as_bytes(), &mut out);
        String::from_utf8(out).unwrap().strip_prefix("before").unwrap().to_string()
    }

    #[test]
    fn selected_fields_are_copied_verbatim() {
        let listing = r#"{"a":1,"b":{"a":"}]\"","x":[1,{"b":2}]},"c":"q\\","d":[],"a":-1.5e3}"#;
        assert_eq!(project("a", listing), r#"{"a":1,"a":-1.5e3}"#);
        assert_eq!(project("c,b", listing), r#"{"b":{"a":"}]\"","x":[1,{"b":2}]},"c":"q\\"}"#);
        assert_eq!(project("d,none", listing), r#"{"d":[]}"#);
        assert_eq!(project("x", listing), "{}");
        assert_eq!(project("a", "{}"), "{}");
    }

    #[test]
    fn escaped_names_are_matched_after_unescaping() {
        assert_eq!(project("é,\"", r#"{"\u00e9":1,"\"":2,"z":3}"#), r#"{"\u00e9":1,"\"":2}"#);
    }

    #[test]
    fn input_other_than_a_minified_object_is_unchanged() {
        for odd in ["[1]", "{", r#"{"a""#, r#"{"a":"#, r#"{"a":[}"#, r#"{"a":1"b":2}"#, "", "7"] {
            assert_eq!(project("a", odd), odd);
        }
    }

    #[test]
    fn duplicate_and_empty_names_are_ignored() {
        assert_eq!(Fields::parse("a, b,,a"), Fields::parse("a,b"));
    }
}
