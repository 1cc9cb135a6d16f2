//! Finds the generations in the backup location of `platbook serve`, each of which has its own copy
//! of the listings and of their history.

use crate::location::{Location, LocationError};

/// The name of a generation's directory, before its number.
pub const GENERATION_PREFIX: &str = "generation-";
/// The directory of a generation that has the backup of the listings.
pub const LISTINGS: &str = "listings";
/// The directory of a generation that has the warehouse's tables.
pub const HISTORY: &str = "history";

fn is_generation(name: &str) -> bool {
    name.strip_prefix(GENERATION_PREFIX).is_some_and(|number| number.parse::<u32>().is_ok())
}

impl Location {
    /// Returns the directory `part` of every generation that has files in it. This location can be
    /// that of all generations, one generation, or the listings or the history of one. For any
    /// other location, the result is empty.
    ///
    /// # Errors
    ///
    /// Fails if the generations cannot be listed.
    pub async fn in_generations(&self, part: &str) -> Result<Vec<Location>, LocationError> {
        let root = self.resolved()?.root_of_generations();
        let storage = root.open()?;
        let mut found = Vec::new();
        for generation in storage.list_with_delimiter(None).await?.common_prefixes {
            if is_generation(generation.as_ref()) {
                let files =
                    storage.list_with_delimiter(Some(&generation.clone().join(part))).await?;
                if !files.common_prefixes.is_empty() {
                    found.push(root.join(generation.as_ref()).join(part));
                }
            }
        }
        found.sort_by_key(Location::to_string);
        Ok(found)
    }

    /// Returns the one spelling of this location that has no relative path or symbolic link.
    ///
    /// # Errors
    ///
    /// Fails if the directory does not exist.
    pub fn resolved(&self) -> Result<Location, LocationError> {
        let Location::Directory(path) = self else { return Ok(self.clone()) };
        let failed = |source| LocationError::Directory { path: path.clone(), source };
        path.canonicalize().map(Location::Directory).map_err(failed)
    }

    fn root_of_generations(self) -> Location {
        let generation = match self.split() {
            Some((parent, LISTINGS | HISTORY)) => parent,
            _ => self.clone(),
        };
        match generation.split() {
            Some((root, name)) if is_generation(name) => root,
            _ => self,
        }
    }

    /// Returns the parent of this location, and its name in there.
    fn split(&self) -> Option<(Location, &str)> {
        match self {
            Location::Directory(path) => {
                Some((Location::Directory(path.parent()?.into()), path.file_name()?.to_str()?))
            }
            Location::Bucket { name, prefix } => {
                let (parent, last) = prefix.rsplit_once('/').unwrap_or(("", prefix));
                Some((Location::Bucket { name: name.clone(), prefix: parent.into() }, last))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_part_of_a_generation_leads_to_the_other_generations() {
        for (location, root) in [
            ("/b/generation-2/listings", "/b"),
            ("/b/generation-2", "/b"),
            ("/b", "/b"),
            ("/b/history", "/b/history"),
            ("/b/generation-x/history", "/b/generation-x/history"),
            ("s3://b/p/generation-10/history", "s3://b/p"),
            ("s3://b/generation-1/listings", "s3://b"),
            ("s3://b", "s3://b"),
        ] {
            let location: Location = location.parse().unwrap();
            assert_eq!(location.root_of_generations().to_string(), root);
        }
    }
}
