//! Converts the stored rows of a table to those of the public view.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, StringArray,
    new_null_array,
};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::{filter_record_batch, nullif};
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::{exec_err, internal_datafusion_err};
use datafusion::error::Result;
use datafusion::logical_expr::Expr;
use platbook_listing::{Status, Visibility};
use platbook_warehouse::changes::mapping_of_model;
use platbook_warehouse::restrictions::{Restriction, Restrictions};

use super::GRANT;
use super::columns::{Purpose, Rows, Shown};

/// The private columns that the scans of one query have replaced with nulls.
#[derive(Clone, Debug, Default)]
pub(crate) struct NullColumns(Arc<Mutex<BTreeSet<String>>>);

impl NullColumns {
    /// Returns the warning about those columns. Scans are noted when the query starts.
    pub(crate) fn warning(&self) -> Option<String> {
        let names = self.0.lock().expect("no holder panics");
        let list = names.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("private columns are null without {GRANT}: {list}"))
    }
}

/// The public view of one table.
#[derive(Clone, Debug)]
pub(crate) struct Mask {
    rows: Rows,
    purpose: Purpose,
    present: Arc<Restrictions>,
    nulls: NullColumns,
}

impl Mask {
    /// Returns `None` for a table that is not in the public view.
    pub(crate) fn new(
        table: &str,
        purpose: Purpose,
        present: Arc<Restrictions>,
        nulls: NullColumns,
    ) -> Option<Mask> {
        Some(Mask { rows: Rows::of(table)?, purpose, present, nulls })
    }

    pub(crate) fn with_purpose(self, purpose: Purpose) -> Mask {
        Mask { purpose, ..self }
    }

    fn shown(&self, column: &str) -> Shown {
        self.rows.shown(column, self.purpose)
    }

    /// Returns whether a column has its stored value in every row of the view.
    pub(super) fn keeps(&self, column: &str) -> bool {
        self.shown(column) == Shown::Always
    }

    /// Returns whether a filter may be compared with the statistics of the stored files.
    pub(crate) fn may_prune(&self, filter: &Expr) -> bool {
        filter.column_refs().iter().all(|column| self.keeps(&column.name))
    }

    /// Returns whether the stored values of these columns are the view already.
    pub(crate) fn is_needless(&self, wanted: &Schema) -> bool {
        self.rows == Rows::Statistics && wanted.fields().iter().all(|it| self.keeps(it.name()))
    }

    /// Returns the places in `stored` of the columns from which the `wanted` ones are computed.
    pub(crate) fn inputs(&self, stored: &Schema, wanted: &Schema) -> Result<Vec<usize>> {
        let mut names = self.rows.deciding_columns().to_vec();
        for name in wanted.fields().iter().map(|field| field.name().as_str()) {
            match self.shown(name) {
                Shown::Never => {
                    self.nulls.0.lock().expect("no holder panics").insert(name.to_string());
                }
                Shown::IfClosed => names.extend([name, "standard_status"]),
                Shown::AsBody => names.extend([name, "model"]),
                _ => names.push(name),
            }
        }
        let places = names.into_iter().map(|name| stored.index_of(name));
        Ok(places.collect::<Result<BTreeSet<usize>, _>>()?.into_iter().collect())
    }

    /// Returns the `wanted` columns of the visible rows. `rows` has the [`Mask::inputs`].
    pub(super) fn apply(&self, rows: &RecordBatch, wanted: &SchemaRef) -> Result<RecordBatch> {
        let mut restrictions = match self.rows {
            Rows::Statistics => vec![Restriction::None; rows.num_rows()],
            _ => self.present.of(texts(rows, "id")?),
        };
        let is_visible = |all: &[Restriction]| select(all, |it| it != Restriction::Listing);
        let of_listings = (self.purpose == Purpose::Latest).then(|| is_visible(&restrictions));
        self.add_own(rows, &mut restrictions)?;
        let kept = of_listings.unwrap_or_else(|| is_visible(&restrictions));
        let columns = wanted.fields().iter().map(|field| self.column(rows, field, &restrictions));
        // `count(*)` wants no column.
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        let columns = columns.collect::<Result<_>>()?;
        let masked = RecordBatch::try_new_with_options(wanted.clone(), columns, &options)?;
        Ok(filter_record_batch(&masked, &kept)?)
    }

    /// Raises each row's restriction to that of its own version.
    fn add_own(&self, rows: &RecordBatch, restrictions: &mut [Restriction]) -> Result<()> {
        let ops = match self.rows {
            Rows::Changes => Some(texts(rows, "op")?),
            Rows::Versions => None,
            Rows::Facts | Rows::Statistics => return Ok(()),
        };
        // A deletion or a move has no version.
        let is_ending = |row| ops.is_some_and(|ops| matches!(ops.value(row), "delete" | "moved"));
        for (row, own) in texts(rows, "visibility")?.iter().enumerate() {
            if own.is_some() || !is_ending(row) {
                restrictions[row] = restrictions[row].max(Restriction::of(own));
            }
        }
        Ok(())
    }

    fn column(
        &self,
        rows: &RecordBatch,
        field: &Field,
        restrictions: &[Restriction],
    ) -> Result<ArrayRef> {
        let stored = || stored(rows, field.name());
        let is_withheld = match self.shown(field.name()) {
            Shown::Always => return stored().cloned(),
            Shown::Never => return Ok(new_null_array(field.data_type(), rows.num_rows())),
            Shown::AsBody => return bodies(rows, restrictions),
            Shown::AsVisibility => {
                let all = stored()?.as_string::<i32>().iter().zip(restrictions);
                let names = all.map(|(own, restriction)| own.map(|_| restriction.visibility()));
                return Ok(Arc::new(names.collect::<StringArray>()));
            }
            Shown::IfVisible => select(restrictions, |it| it == Restriction::Listing),
            Shown::WithAddress => select(restrictions, |it| it != Restriction::None),
            Shown::IfClosed => {
                let all = texts(rows, "standard_status")?.iter().zip(restrictions);
                let closed = Some(Status::Closed.name());
                all.map(|(status, it)| Some(status != closed || *it == Restriction::Listing))
                    .collect()
            }
        };
        Ok(nullif(stored()?, &is_withheld)?)
    }
}

fn select(all: &[Restriction], is_selected: impl Fn(Restriction) -> bool) -> BooleanArray {
    BooleanBuffer::collect_bool(all.len(), |row| is_selected(all[row])).into()
}

fn stored<'a>(rows: &'a RecordBatch, name: &str) -> Result<&'a ArrayRef> {
    rows.column_by_name(name).ok_or_else(|| internal_datafusion_err!("{name} was not read"))
}

fn texts<'a>(rows: &'a RecordBatch, name: &str) -> Result<&'a StringArray> {
    Ok(stored(rows, name)?.as_string())
}

fn bodies(rows: &RecordBatch, restrictions: &[Restriction]) -> Result<ArrayRef> {
    let ids = texts(rows, "id")?;
    let models = texts(rows, "model")?;
    let stored = texts(rows, "body")?;
    let mapping = platbook_listing::mapping().fingerprint();
    let body = |(row, restriction): (usize, &Restriction)| {
        let present = match restriction {
            _ if stored.is_null(row) => return Ok(None),
            Restriction::Listing => return Ok(None),
            Restriction::Address => Visibility::AddressWithheld,
            Restriction::None => Visibility::Public,
        };
        // Another mapping might not find the address or the status, and so withhold too little.
        if mapping_of_model(models.value(row)) != Some(mapping) {
            return exec_err!(
                "cannot show `body`, because the tables were written with another field mapping or \
                 release; give this server the warehouse's [fields], or run \
                 `platbook warehouse rebuild`"
            );
        }
        let mut listing = platbook_listing::read(stored.value(row).as_bytes());
        listing.restrict_to(present);
        Ok(listing.public_body(ids.value(row)))
    };
    Ok(Arc::new(restrictions.iter().enumerate().map(body).collect::<Result<StringArray>>()?))
}
