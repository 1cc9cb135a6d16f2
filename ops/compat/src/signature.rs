//! Renders declarations without the details that callers cannot observe.

use quote::{ToTokens, quote};
use syn::punctuated::Punctuated;
use syn::{Attribute, FnArg, Path, Receiver, ReceiverKind, Signature, Token};

/// Splits source text into identifiers and single punctuation characters.
pub(crate) fn words(text: &str) -> Vec<&str> {
    let pieces = text.split_inclusive(|c| !is_word(c));
    let split = pieces.flat_map(|piece| {
        let end = piece.find(|c| !is_word(c)).unwrap_or(piece.len());
        [&piece[..end], piece[end..].trim()]
    });
    split.filter(|word| !word.is_empty()).collect()
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Renders tokens compactly, reducing each path to its last segment.
pub(crate) fn text(tokens: &impl ToTokens) -> String {
    let source = tokens.to_token_stream().to_string();
    let mut text = String::new();
    for word in words(&source) {
        if text.ends_with(is_word) && word.starts_with(is_word) {
            text.push(' ');
        }
        text.push_str(word);
        if let Some(path) = text.strip_suffix("::") {
            text.truncate(path.trim_end_matches(is_word).len());
        }
    }
    text.replace(",>", ">").trim_end_matches(',').to_string()
}

/// Returns the type of a method's receiver, so that `&self` equals `self: &Self`.
fn receiver_type(receiver: &Receiver) -> String {
    let written = match &receiver.kind {
        ReceiverKind::Reference(and, lifetime, mutability) => {
            text(&quote!(#and #lifetime #mutability Self))
        }
        ReceiverKind::Typed(_, ty) => text(ty),
        _ => "Self".to_string(),
    };
    written.replace("Self", "self")
}

/// Returns the facts about a function: its signature without names, and whether it is `const`.
pub(crate) fn function(signature: &Signature) -> Vec<String> {
    let inputs = signature.inputs.iter().map(|input| match input {
        FnArg::Receiver(receiver) => receiver_type(receiver),
        FnArg::Typed(argument) => text(&argument.ty),
    });
    let rendered = format!(
        "{} fn{}({}){} {}",
        text(&signature.asyncness),
        text(&signature.generics),
        inputs.collect::<Vec<_>>().join(", "),
        text(&signature.output),
        text(&signature.generics.where_clause),
    );
    let constness = signature.constness.as_ref().map(|_| "const".to_string());
    [rendered.trim().to_string()].into_iter().chain(constness).collect()
}

/// Returns the fact about a constant. Tables may grow, so an array's length is omitted.
pub(crate) fn constant(ty: &syn::Type) -> String {
    match ty {
        syn::Type::Array(array) => format!("const [{}]", text(&array.elem)),
        ty => format!("const {}", text(ty)),
    }
}

/// Returns one fact per derived trait.
pub(crate) fn derives(attributes: &[Attribute]) -> Vec<String> {
    let derives = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    let parser = Punctuated::<Path, Token![,]>::parse_terminated;
    let traits = derives.filter_map(|derive| derive.parse_args_with(parser).ok()).flatten();
    traits.map(|path| text(&path)).collect()
}

/// Whether an attribute such as `cfg(test)` is present. The form `name = value` is ignored.
pub(crate) fn has_attribute(attributes: &[Attribute], wanted: &str) -> bool {
    // Most attributes are lines of documentation, which need not be rendered.
    let mut others = attributes.iter().filter(|it| !matches!(it.meta, syn::Meta::NameValue(_)));
    others.any(|attribute| text(&attribute.meta) == wanted)
}

/// Whether an item is hidden from users. The old name of a renamed item is hidden too, but it is
/// also deprecated, and remains part of the API.
pub(crate) fn is_internal(attributes: &[Attribute]) -> bool {
    let is_deprecated = attributes.iter().any(|attribute| attribute.path().is_ident("deprecated"));
    has_attribute(attributes, "doc(hidden)") && !is_deprecated
}
