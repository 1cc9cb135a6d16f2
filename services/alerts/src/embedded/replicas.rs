//! The operations that coordinate replicas. The lock on the file admits one process, which always
//! leads and reads the whole stream.
#![allow(clippy::unused_async, reason = "both back ends have the same interface")]

use platbook_client::{ShardId, Token};

use super::Embedded;
use crate::database::Result;
use crate::database::notifications::DueSearch;
use crate::database::replicas::{LeaseStatus, Share};
use crate::database::transitions::{Due, Update};

impl Embedded {
    pub(crate) async fn acquire(&self) -> Result<LeaseStatus> {
        Ok(LeaseStatus::Held)
    }

    pub(crate) async fn renew(&self, _: u64) -> Result<bool> {
        Ok(true)
    }

    pub(crate) async fn release(&self) -> Result<()> {
        Ok(())
    }

    pub(crate) async fn group_name(&self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Without members, the position stays with the leader.
    pub(crate) async fn divide(&self, _: &Token, _: u64) -> Result<()> {
        Ok(())
    }

    pub(crate) async fn unite(&self) -> Result<()> {
        Ok(())
    }

    pub(crate) async fn divided_progress(&self) -> Result<Option<u64>> {
        Ok(None)
    }

    pub(crate) async fn can_take_more(&self, _: &[ShardId]) -> Result<bool> {
        Ok(false)
    }

    pub(crate) async fn take_share(&self, _: &[ShardId]) -> Result<Option<Share>> {
        Ok(None)
    }

    pub(crate) async fn commit_share(
        &self,
        _: &mut Share,
        _: Vec<Update>,
        _: Due,
        _: &Token,
        _: u64,
    ) -> Result<Option<u64>> {
        Ok(None)
    }

    /// No other process can take over a claim.
    pub(crate) async fn renew_digests(&self, _: &[DueSearch]) -> Result<()> {
        Ok(())
    }

    /// The file is upgraded when it is opened.
    pub(crate) async fn upgrade_index(&self) -> Result<()> {
        Ok(())
    }
}
