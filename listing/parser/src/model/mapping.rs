//! Assigns the names in a listing's JSON to interpreted fields.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use super::display::IGNORE_FLAGS;
use super::names::{NameTable, is_any, same};
use super::{Field, FieldMap, Kind, pointer_tokens};

/// Increasing this makes every service discard its derived data at startup. A correction that
/// leaves the data usable is applied with `cluster republish` instead (ADR 49).
const MODEL_VERSION: u64 = 1;

/// Columns that identify a Redfin or HomeHarvest export.
const PORTAL_MARKERS: [&str; 6] =
    ["ZipOrPostalCode", "$/SquareFeet", "PropertyUrl", "FullStreetLine", "DaysOnMls", "AltPhotos"];
/// Objects in which providers group display permissions.
const PERMISSION_GROUPS: [&str; 2] = ["Permissions", "DisplayCompliance"];
/// The maximum length of a provider prefix such as `ACT_`.
const PREFIX_BYTES_MAX: usize = 8;

/// The preference among the names of one field. The lowest rank wins.
pub(super) mod rank {
    pub(in super::super) const CONFIGURED: u8 = 0;
    pub(in super::super) const STANDARD: u8 = 1;
    pub(in super::super) const RESPELLED: u8 = 2;
    pub(in super::super) const ALIAS: u8 = 3;
    pub(in super::super) const BESIDE_ID: u8 = 64;
    pub(in super::super) const PORTAL: u8 = 128;
}

/// An invalid field mapping.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MappingError {
    /// A key does not name an interpreted field.
    #[error(
        "invalid field mapping: unknown field `{0}`; \
         use id, zip, modified or a RESO name such as ListPrice"
    )]
    UnknownField(String),
    /// A value is not a JSON pointer.
    #[error("invalid field mapping: {field} is {pointer:?}; use a JSON pointer such as \"/Name\"")]
    InvalidPointer {
        /// The key.
        field: String,
        /// Its value.
        pointer: String,
    },
    /// The configuration could not be read or applied.
    #[error("invalid field mapping: {0}")]
    Config(String),
}

/// The meaning of one JSON name.
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    /// The fields that the value supplies, with their ranks.
    pub(super) targets: Vec<(Field, u8)>,
    pub(super) is_portal_marker: bool,
    pub(super) children: NameTable<Node>,
}

impl Node {
    /// Returns the child that `name` stands for after a provider's prefix or `permissions`.
    pub(super) fn prefixed(&self, name: &str) -> Option<&Node> {
        const GROUP: &str = "permissions";
        let prefix = name.bytes().take(PREFIX_BYTES_MAX).position(|byte| byte == b'_');
        let group = name.get(..GROUP.len()).filter(|start| start.eq_ignore_ascii_case(GROUP));
        let rest = &name[prefix.or(group.map(str::len))?..];
        // In `email_opt_out`, the prefix is the subject of the opt-out and not a provider.
        self.children.get(rest).filter(|_| group.is_some() || !is_any(rest, "OptOut|OptOutYN"))
    }

    fn add_builtin_names(&mut self, field: Field) {
        self.children.entry(field.name()).targets.push((field, rank::STANDARD));
        for (alias, order) in field.aliases().iter().zip(0..) {
            let base = if alias.starts_with('*') { rank::PORTAL } else { rank::ALIAS };
            self.children.entry(alias.trim_start_matches('*')).targets.push((field, base + order));
        }
    }

    /// Returns a nested object. Permissions are honored in every object that supplies a field.
    fn group(&mut self, name: &str) -> &mut Node {
        let group = self.children.entry(name);
        if group.children.is_empty() {
            for field in Field::ALL.iter().filter(|field| field.kind() == Kind::Permission) {
                group.add_builtin_names(*field);
            }
        }
        group
    }

    /// Reads the object that holds a nested ID like the top level, which takes precedence.
    fn add_names_beside(&mut self, id_path: &[Cow<'_, str>]) {
        let Some((_, parents @ [_, ..])) = id_path.split_last() else { return };
        let parent = parents.iter().fold(self, |node, name| node.group(name));
        for field in Field::ALL.iter().filter(|field| field.kind() != Kind::Permission) {
            let aliases = field.aliases().iter().copied().filter(|name| !name.starts_with('*'));
            for (name, rank) in [field.name()].into_iter().chain(aliases).zip(rank::BESIDE_ID..) {
                parent.children.entry(name).targets.push((*field, rank));
            }
        }
    }

    fn add_configured(&mut self, field: Field, path: &[String]) {
        let Some((name, parents)) = path.split_last() else { return };
        let parent = parents.iter().fold(self, |node, name| node.group(name));
        let targets = &mut parent.children.entry(name).targets;
        // The configuration replaces the meaning of an alias, but cannot disable a permission.
        targets.retain(|(other, rank)| *rank < rank::ALIAS || other.kind() == Kind::Permission);
        targets.push((field, rank::CONFIGURED));
    }
}

/// The locations of all interpreted fields. Cloning is cheap.
///
/// A configured location takes precedence over the standard name, which takes precedence over the
/// built-in aliases.
#[derive(Clone)]
pub struct Mapping {
    keys: FieldMap,
    configured: BTreeMap<Field, Vec<String>>,
    /// The pointers of the columns that only resemble display flags.
    pub(super) ignored_flags: Vec<String>,
    pub(super) root: Arc<Node>,
}

impl Default for Mapping {
    fn default() -> Mapping {
        static DEFAULT: LazyLock<Mapping> =
            LazyLock::new(|| Mapping::compile(FieldMap::default(), BTreeMap::new()));
        DEFAULT.clone()
    }
}

impl fmt::Debug for Mapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Mapping").field(&self.keys).field(&self.configured).finish()
    }
}

impl Mapping {
    /// Adds pairs of a field name and a JSON pointer, replacing earlier locations of those fields.
    ///
    /// # Errors
    ///
    /// Fails on an unknown field or an invalid pointer.
    pub fn with(
        self,
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<Mapping, MappingError> {
        let mut keys = self.keys.clone();
        let mut configured = self.configured.clone();
        let mut ignored_flags = self.ignored_flags;
        for (name, pointer) in pairs {
            let name = name.as_ref();
            if same(name, IGNORE_FLAGS) {
                ignored_flags = pointers(name, pointer.as_ref())?;
                continue;
            }
            let pointer = pointer.as_ref().to_string();
            let Some(path) = Mapping::path_of(&pointer) else {
                return Err(MappingError::InvalidPointer {
                    field: name.into(),
                    pointer: pointer.clone(),
                });
            };
            if same(name, "id") || same(name, "ListingKey") {
                keys.id = pointer;
                continue;
            }
            let field =
                configurable(name).ok_or_else(|| MappingError::UnknownField(name.into()))?;
            match field {
                Field::PostalCode => keys.zip = pointer,
                Field::ModificationTimestamp => keys.modified = pointer,
                _ => {}
            }
            if path == [field.name()] {
                configured.remove(&field);
            } else {
                configured.insert(field, path);
            }
        }
        if configured == self.configured && keys.id == self.keys.id {
            return Ok(Mapping { keys, configured, ignored_flags, root: self.root });
        }
        Ok(Mapping { ignored_flags, ..Mapping::compile(keys, configured) })
    }

    fn compile(keys: FieldMap, configured: BTreeMap<Field, Vec<String>>) -> Mapping {
        let mut root = Node::default();
        for field in Field::ALL {
            root.add_builtin_names(*field);
        }
        for name in PORTAL_MARKERS {
            root.children.entry(name).is_portal_marker = true;
        }
        for name in PERMISSION_GROUPS {
            root.group(name);
        }
        root.add_names_beside(&pointer_tokens(&keys.id).unwrap_or_default());
        for (field, path) in &configured {
            root.add_configured(*field, path);
        }
        Mapping { keys, configured, ignored_flags: Vec::new(), root: Arc::new(root) }
    }

    /// Returns the names on the way to a field whose location is configured.
    pub fn location(&self, field: Field) -> Option<&[String]> {
        self.configured.get(&field).map(Vec::as_slice)
    }

    /// Returns the field that a key of `[fields]` other than `id` stands for.
    pub fn field_of(key: &str) -> Option<Field> {
        configurable(key)
    }

    /// Splits a JSON pointer into names. Returns `None` if it is invalid or refers to the root.
    pub fn path_of(pointer: &str) -> Option<Vec<String>> {
        Some(pointer_tokens(pointer)?.into_iter().map(String::from).collect())
    }

    /// Returns the locations of the ID, the ZIP and the modification time.
    pub fn keys(&self) -> &FieldMap {
        &self.keys
    }

    /// Returns a stable hash of the mapping and the model version. Data derived under another
    /// fingerprint must be rebuilt.
    pub fn fingerprint(&self) -> u64 {
        let lines = self.configured.iter();
        let lines = lines.map(|(field, path)| format!("{}={}", field.name(), path.join("\0")));
        let mut lines: Vec<String> = lines.chain(self.ignored_flags.iter().cloned()).collect();
        lines.sort();
        xxhash_rust::xxh3::xxh3_64_with_seed(lines.join("\n").as_bytes(), MODEL_VERSION)
    }
}

/// Parses a comma-separated list of JSON pointers.
fn pointers(name: &str, list: &str) -> Result<Vec<String>, MappingError> {
    let check = |pointer: &str| match Mapping::path_of(pointer) {
        Some(_) => Ok(pointer.to_string()),
        None => Err(MappingError::InvalidPointer { field: name.into(), pointer: pointer.into() }),
    };
    list.split(',').map(str::trim).filter(|pointer| !pointer.is_empty()).map(check).collect()
}

/// Resolves a configuration key: the name of a store filter, a standard name or an alias.
fn configurable(name: &str) -> Option<Field> {
    let has_alias = |field: &Field| field.aliases().iter().any(|alias| same(alias, name));
    match name {
        "modified" => Some(Field::ModificationTimestamp),
        "price" => Some(Field::ListPrice),
        "status" => Some(Field::StandardStatus),
        "type" => Some(Field::PropertyType),
        "area" => Some(Field::LivingArea),
        "year" => Some(Field::YearBuilt),
        _ => Field::parse(name).or_else(|| Field::ALL.iter().copied().find(has_alias)),
    }
}
