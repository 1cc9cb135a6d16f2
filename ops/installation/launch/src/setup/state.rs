//! The directory `state`, through which the runs of `setup` and the scripts inform each other.
//!
//! | File | Created by | Meaning |
//! |---|---|---|
//! | `record.json` | `setup` | The [`Record`] of the last run |
//! | `formed` | `deploy.sh` | The cluster exists |
//! | `restored` | `restore.sh` | The listings and saved searches are restored |
//! | `takeover.sh` | `setup` | What `deploy.sh` has yet to do for a node that has moved |
//! | `retiring/SERVICE@HOST` | `setup` | A removed process that `retire.sh` has yet to stop |
//! | `copying/SERVICE@HOST` | `retire.sh` | Its successor may have part of its data |

use std::fs;
use std::io::ErrorKind;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use platbook_installation::Service;
use serde::{Deserialize, Serialize};

use super::formation::{Formation, Progress};
use super::site::Site;
use crate::certs::files;

const RECORD: &str = "record.json";
pub(super) const TAKEOVER: &str = "takeover.sh";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) formation: Formation,
    processes: Vec<Process>,
    /// Whether the site is public without saying so. Earlier releases did not record it.
    pub(super) inherits_public_site: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Process {
    service: Service,
    host: String,
    /// For a node, `ID=ADDRESS`.
    peer: Option<String>,
    /// The directory that must follow the service to another host.
    directory: Option<String>,
}

impl Process {
    fn file_name(&self) -> String {
        format!("{}@{}", self.service, self.host)
    }
}

pub(super) struct State {
    dir: PathBuf,
    pub(super) previous: Option<Record>,
    pub(super) progress: Progress,
}

impl State {
    pub(super) fn read(out: &Path) -> Result<State> {
        let dir = out.join("state");
        let path = dir.join(RECORD);
        let previous = if path.try_exists()? {
            let record = serde_json::from_str(&files::read(&path)?);
            Some(record.with_context(|| format!("cannot parse {}", path.display()))?)
        } else {
            // Earlier releases kept no record, so their cluster must be assumed to exist.
            out.join("hosts").try_exists()?.then(Record::default)
        };
        let progress = Progress {
            has_formed: dir.join("formed").try_exists()?,
            has_restored: dir.join("restored").try_exists()?,
            is_moving: dir.join(TAKEOVER).try_exists()?,
        };
        Ok(State { dir, previous, progress })
    }

    /// Starts from an existing cluster, whose data `script` hands to the node `id`.
    pub(super) fn adopt(&mut self, id: NonZeroU32, script: &str) -> Result<()> {
        self.previous = Some(Record { formation: Formation::adopted(id), ..Record::default() });
        self.progress.has_formed = true;
        files::replace(&self.dir, &[(TAKEOVER, script.as_bytes(), 0o644), ("formed", b"", 0o644)])
    }

    /// Lets the processes follow a host whose address changes, so that they are not retired.
    pub(super) fn follow_move(&mut self, formation: &Formation) -> Result<()> {
        let Some(Record { formation: previous, processes, .. }) = &mut self.previous else {
            return Ok(());
        };
        let hosts = previous.host_of_moved(formation).zip(formation.host_of_moved(formation));
        let Some((old, new)) = hosts.filter(|(old, new)| old != new) else { return Ok(()) };
        for process in processes.iter_mut().filter(|process| process.host == *old) {
            process.host.clone_from(new);
        }
        if self.progress.is_moving {
            return Ok(());
        }
        files::replace(&self.dir, &[(TAKEOVER, include_bytes!("scripts/readdress.sh"), 0o644)])
    }

    /// Returns the script that must precede the installation of the node that has moved.
    pub(super) fn takeover(&self) -> Result<Option<String>> {
        let path = self.dir.join(TAKEOVER);
        path.try_exists()?.then(|| files::read(&path)).transpose()
    }

    /// Records this run, and the processes that it removes.
    pub(super) fn write(
        &self,
        site: &Site,
        formation: &Formation,
        inherits_public_site: bool,
    ) -> Result<()> {
        let processes = site.processes().into_iter().map(|(service, host)| Process {
            service,
            host: host.to_string(),
            peer: site.peer(host).filter(|_| service == Service::Node),
            directory: site.irreplaceable_directory(service),
        });
        let record = Record {
            formation: formation.clone(),
            processes: processes.collect(),
            inherits_public_site: Some(inherits_public_site),
        };
        if formation.may_form {
            // Whatever the scripts have left concerns an earlier cluster.
            for name in ["restored", "retiring", "copying", TAKEOVER, "formed"] {
                remove(&self.dir.join(name))?;
            }
        } else {
            self.update_retiring(&record.processes)?;
        }
        let text = serde_json::to_string_pretty(&record)?;
        files::replace(&self.dir, &[(RECORD, text.as_bytes(), 0o644)])
    }

    fn update_retiring(&self, current: &[Process]) -> Result<()> {
        let names: Vec<String> = current.iter().map(Process::file_name).collect();
        for old in self.previous.iter().flat_map(|record| &record.processes) {
            let name = old.file_name();
            if !names.contains(&name) {
                let text = old.peer.as_deref().or(old.directory.as_deref()).unwrap_or_default();
                files::replace(&self.dir.join("retiring"), &[(&name, text.as_bytes(), 0o644)])?;
            }
        }
        // A process that is described again stays.
        for name in names {
            remove(&self.dir.join("copying").join(&name))?;
            remove(&self.dir.join("retiring").join(&name))?;
        }
        Ok(())
    }

    /// Returns the removed processes that may still run, as `SERVICE@HOST`.
    pub(super) fn retiring(&self) -> Result<Vec<String>> {
        let mut names = entries(&self.dir.join("retiring"))?;
        names.retain(|name| !name.starts_with('.'));
        Ok(names)
    }

    /// Returns the removed nodes that may still be members, as `ID=ADDRESS`.
    pub(super) fn retiring_peers(&self) -> Result<Vec<String>> {
        let nodes = self.retiring()?.into_iter().filter(|name| name.starts_with("node@"));
        nodes.map(|name| files::read(&self.dir.join("retiring").join(name))).collect()
    }
}

/// Returns the sorted names in a directory, which need not exist.
pub(super) fn entries(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    if dir.try_exists()? {
        for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
            names.extend(entry?.file_name().into_string());
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Removes a file or a directory, which need not exist.
pub(super) fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other.with_context(|| format!("cannot remove {}", path.display())),
    }
}
