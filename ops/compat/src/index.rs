//! The definitions and imports of a set of crates, and name resolution over them.
//!
//! Definitions are keyed by their full path. Functions have their own namespace in Rust, which is
//! represented by the suffix `()`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context;
use syn::{Fields, ImplItem, Item, ItemImpl, TraitItem, Type, UseTree, Visibility};

use crate::signature::{constant, derives, function, has_attribute, is_internal, text, words};

/// Bounds name resolution, because glob imports can form cycles.
const DEPTH_MAX: usize = 12;

/// Facts by path suffix: `""` for an item itself, `::name` or `.field` for its members.
pub(crate) type Facts = BTreeMap<String, BTreeSet<String>>;

/// A name in a module. The name of a glob import is `*`.
pub(crate) struct Binding {
    pub(crate) name: String,
    /// The path that it refers to, relative to the module.
    pub(crate) target: String,
    pub(crate) is_public: bool,
}

#[derive(Default)]
pub(crate) struct Index {
    pub(crate) definitions: BTreeMap<String, Facts>,
    pub(crate) bindings: BTreeMap<String, Vec<Binding>>,
    /// `impl` blocks with their modules, kept until all types are known.
    impls: Vec<(String, ItemImpl)>,
}

impl Index {
    /// Adds a module from `file`; its submodules are in `dir`.
    pub(crate) fn add_file(&mut self, module: &str, file: &Path, dir: &Path) -> anyhow::Result<()> {
        let context = || format!("cannot parse {}", file.display());
        let source = std::fs::read_to_string(file).with_context(context)?;
        self.add_module(module, syn::parse_file(&source).with_context(context)?.items, dir)
    }

    pub(crate) fn add_module(
        &mut self,
        module: &str,
        items: Vec<Item>,
        dir: &Path,
    ) -> anyhow::Result<()> {
        self.add_facts(module, "", ["mod".to_string()]);
        for item in items {
            match item {
                Item::Mod(item) if !has_attribute(&item.attrs, "cfg(test)") => {
                    // The module is still indexed, because a released path may lead into it.
                    let is_skipped = item.ident == "internal" && is_internal(&item.attrs);
                    let vis = if is_skipped { &Visibility::Inherited } else { &item.vis };
                    let path = self.define(module, &item.ident, vis, []);
                    let dir = dir.join(item.ident.to_string());
                    let file = dir.with_extension("rs");
                    match item.content {
                        Some((_, items)) => self.add_module(&path, items, &dir)?,
                        None if file.exists() => self.add_file(&path, &file, &dir)?,
                        None => self.add_file(&path, &dir.join("mod.rs"), &dir)?,
                    }
                }
                Item::Impl(item) => self.impls.push((module.to_string(), item)),
                item => self.add_item(module, &item),
            }
        }
        Ok(())
    }

    fn add_item(&mut self, module: &str, item: &Item) {
        match item {
            Item::Use(item) => self.add_use(module, "", &item.tree, &item.vis),
            Item::Fn(item) => {
                self.define(
                    module,
                    &format!("{}()", item.sig.ident),
                    &item.vis,
                    function(&item.sig),
                );
            }
            Item::Const(syn::ItemConst { ident, vis, ty, .. })
            | Item::Static(syn::ItemStatic { ident, vis, ty, .. }) => {
                self.define(module, ident, vis, [constant(ty)]);
            }
            Item::Type(item) => match type_path(&item.ty) {
                // An alias that passes on its parameters is another name for the same type.
                Some(target) if words(&text(&item.ty))[1..] == words(&text(&item.generics))[..] => {
                    self.bind(module, &item.ident.to_string(), &target, &item.vis);
                }
                _ => drop(self.define(module, &item.ident, &item.vis, [text(&item.ty)])),
            },
            Item::Struct(item) => {
                let path = self.define(module, &item.ident, &item.vis, derives(&item.attrs));
                self.add_facts(&path, "", [format!("struct{}", text(&item.generics))]);
                self.add_fields(&path, "", &item.fields, &item.attrs);
            }
            Item::Enum(item) => self.add_enum(module, item),
            Item::Trait(item) => self.add_trait(module, item),
            Item::Macro(item) => self.add_macro(module, &item.mac),
            _ => {}
        }
    }

    fn add_enum(&mut self, module: &str, item: &syn::ItemEnum) {
        let path = self.define(module, &item.ident, &item.vis, derives(&item.attrs));
        self.add_facts(&path, "", [format!("enum{}", text(&item.generics))]);
        if !has_attribute(&item.attrs, "non_exhaustive") {
            self.add_facts(&path, "", [format!("{} variants", item.variants.len())]);
        }
        for variant in item.variants.iter().filter(|variant| !is_internal(&variant.attrs)) {
            let member = format!("::{}", variant.ident);
            self.add_facts(&path, &member, ["variant".to_string()]);
            self.add_fields(&path, &member, &variant.fields, &variant.attrs);
        }
    }

    /// Adds the visible fields of a struct or `variant`, and their number if callers can construct
    /// the value.
    fn add_fields(
        &mut self,
        path: &str,
        variant: &str,
        fields: &Fields,
        attributes: &[syn::Attribute],
    ) {
        let is_visible = |field: &syn::Field| !variant.is_empty() || is_public(&field.vis);
        for (field, name) in fields.iter().zip(fields.members()) {
            if is_visible(field) && !is_internal(&field.attrs) {
                self.add_facts(path, &format!("{variant}.{}", text(&name)), [text(&field.ty)]);
            }
        }
        if fields.iter().all(is_visible) && !has_attribute(attributes, "non_exhaustive") {
            self.add_facts(path, variant, [format!("{} fields", fields.len())]);
        }
    }

    fn add_trait(&mut self, module: &str, item: &syn::ItemTrait) {
        let header = format!("trait{}:{}", text(&item.generics), text(&item.supertraits));
        let path = self.define(module, &item.ident, &item.vis, [header]);
        let mut required = 0;
        for member in &item.items {
            let (name, mut facts, has_default) = match member {
                TraitItem::Fn(f) if f.default.is_some() && is_internal(&f.attrs) => continue,
                TraitItem::Fn(f) => {
                    (format!("{}()", f.sig.ident), function(&f.sig), f.default.is_some())
                }
                TraitItem::Const(c) => (text(&c.ident), vec![constant(&c.ty)], c.default.is_some()),
                TraitItem::Type(t) => {
                    (text(&t.ident), vec![format!("type:{}", text(&t.bounds))], false)
                }
                _ => continue,
            };
            facts.extend(has_default.then(|| "provided".to_string()));
            required += usize::from(!has_default);
            self.add_facts(&path, &format!("::{name}"), facts);
        }
        self.add_facts(&path, "", [format!("{required} required items")]);
    }

    /// Reads the two macros in `platbook-protocol` that define public types.
    fn add_macro(&mut self, module: &str, call: &syn::Macro) {
        let tokens = call.tokens.clone().into_iter().map(|token| token.to_string());
        let tokens: Vec<String> = tokens.filter(|token| !token.starts_with(['#', '['])).collect();
        let public = Visibility::Public(syn::token::Pub::default());
        if call.path.is_ident("number")
            && let [name, inner] = &tokens[..]
        {
            self.define(module, name, &public, [format!("number{inner}")]);
        } else if call.path.is_ident("codes") {
            let path = self.define(module, &"Code", &public, ["enum".to_string()]);
            for entry in tokens.split(|token| token == ";") {
                if let [name, _, code, _, status, ..] = entry {
                    self.add_facts(&path, &format!("::{name}"), [format!("{code} {status}")]);
                }
            }
        }
    }

    fn add_use(&mut self, module: &str, prefix: &str, tree: &UseTree, vis: &Visibility) {
        let target =
            |name: &syn::Ident| format!("{prefix}{name}").trim_end_matches("::self").to_string();
        match tree {
            UseTree::Path(path) => {
                self.add_use(module, &format!("{prefix}{}::", path.ident), &path.tree, vis);
            }
            UseTree::Group(group) => {
                group.items.iter().for_each(|tree| self.add_use(module, prefix, tree, vis));
            }
            UseTree::Name(name) => {
                let target = target(&name.ident);
                self.bind(module, last_segment(&target), &target, vis);
            }
            UseTree::Rename(name) => {
                self.bind(module, &text(&name.rename), &target(&name.ident), vis)
            }
            UseTree::Glob(_) => self.bind(module, "*", prefix.trim_end_matches(':'), vis),
        }
    }

    /// Attaches the collected `impl` blocks to their types.
    pub(crate) fn resolve_impls(&mut self) {
        for (module, block) in std::mem::take(&mut self.impls) {
            let path = type_path(&block.self_ty).and_then(|path| self.resolve(&module, &path, 0));
            let Some(path) = path else { continue };
            // `impl<C> Decode<C>` is equivalent to `derive(Decode)`.
            let traits = block.trait_.iter().map(|(name, _)| text(name));
            self.add_facts(&path, "", traits.map(|name| name.replace(&text(&block.generics), "")));
            for item in &block.items {
                let (member, facts) = match item {
                    ImplItem::Fn(f) if is_public(&f.vis) && !is_internal(&f.attrs) => {
                        (format!("::{}()", f.sig.ident), function(&f.sig))
                    }
                    ImplItem::Const(c) if is_public(&c.vis) && !is_internal(&c.attrs) => {
                        (format!("::{}", c.ident), vec![constant(&c.ty)])
                    }
                    _ => continue,
                };
                let facts = facts.iter().map(|fact| fact.replace("Self", &text(&block.self_ty)));
                self.add_facts(&path, &member, facts);
            }
        }
    }

    /// Returns the definition that `path` names in `module`, unless it is outside the workspace.
    pub(crate) fn resolve(&self, module: &str, path: &str, depth: usize) -> Option<String> {
        let mut segments = path.split("::");
        let first = segments.next()?;
        let other_crate = || self.definitions.contains_key(first).then(|| first.to_string());
        let start = self.lookup(module, first, depth).or_else(other_crate)?;
        segments.try_fold(start, |module, name| self.lookup(&module, name, depth))
    }

    fn lookup(&self, module: &str, name: &str, depth: usize) -> Option<String> {
        let path = match name {
            "self" => module.to_string(),
            "super" => module.rsplit_once("::")?.0.to_string(),
            "crate" => module.split("::").next()?.to_string(),
            _ => format!("{module}::{name}"),
        };
        if self.definitions.contains_key(&path) {
            return Some(path);
        }
        let bindings = self.bindings.get(module).filter(|_| depth < DEPTH_MAX)?;
        bindings.iter().find_map(|binding| {
            let target = match name.strip_prefix(&binding.name) {
                Some(suffix @ ("" | "()")) => format!("{}{suffix}", binding.target),
                _ if binding.name == "*" => format!("{}::{name}", binding.target),
                _ => return None,
            };
            self.resolve(module, &target, depth + 1)
        })
    }

    fn define(
        &mut self,
        module: &str,
        name: &impl ToString,
        vis: &Visibility,
        facts: impl IntoIterator<Item = String>,
    ) -> String {
        let name = name.to_string();
        let path = format!("{module}::{name}");
        self.bind(module, &name, &name, vis);
        self.add_facts(&path, "", facts);
        path
    }

    fn bind(&mut self, module: &str, name: &str, target: &str, vis: &Visibility) {
        let binding =
            Binding { name: name.into(), target: target.into(), is_public: is_public(vis) };
        self.bindings.entry(module.to_string()).or_default().push(binding);
    }

    fn add_facts(&mut self, path: &str, member: &str, facts: impl IntoIterator<Item = String>) {
        let members = self.definitions.entry(path.to_string()).or_default();
        members.entry(member.to_string()).or_default().extend(facts);
    }
}

pub(crate) fn last_segment(path: &str) -> &str {
    path.rsplit("::").next().unwrap_or(path)
}

fn is_public(vis: &Visibility) -> bool {
    matches!(vis, Visibility::Public(_))
}

/// Returns the path of a named type without its generic arguments.
fn type_path(ty: &Type) -> Option<String> {
    let Type::Path(ty) = ty else { return None };
    let segments = ty.path.segments.iter().map(|segment| segment.ident.to_string());
    Some(segments.collect::<Vec<_>>().join("::"))
}
