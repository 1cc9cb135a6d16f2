//! Recognizes credentials in a description, so that `setup` can warn if others may read it.

use toml::Value;

const SECRET_ENDINGS: [&str; 5] = ["secret", "password", "token", "session_key", "api_key"];

/// Returns the first key below `value` that holds a secret, or a URL with a password.
pub(super) fn find(value: &Value) -> Option<&str> {
    value.as_table()?.iter().find_map(|(key, value)| match value.as_str() {
        Some(text) => {
            let name = key.replace('-', "_");
            let is_secret = SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending));
            (is_secret || has_password(text)).then_some(key.as_str())
        }
        None => find(value),
    })
}

fn has_password(text: &str) -> bool {
    let user = text.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
    user.is_some_and(|(user, _)| user.contains(':')) || text.contains("password=")
}
