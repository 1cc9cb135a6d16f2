//! Names the columns of a query as PostgreSQL does.
//!
//! DataFusion requires unique names. A name that could clash gets a suffix, which [`visible`]
//! removes again for the client.

use std::collections::HashSet;

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, ObjectName, OrderByKind, Query, Select, SelectItem, SetExpr, TrimWhereField,
};

use super::casts::Target;

const SUFFIX: char = '\u{1f}';
const UNNAMED: &str = "?column?";

/// Which columns of a query get a suffix although no other item has their name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Suffixed {
    /// An outer query can refer to every name.
    None,
    /// The name of a computed column must not hide the column from which it is computed.
    Computed,
    /// A wildcard can repeat any column.
    All,
}

pub(crate) fn visible(name: &str) -> &str {
    name.split(SUFFIX).next().unwrap_or(name)
}

pub(crate) fn folded(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() }
}

/// Returns the name of a function or table without its schema.
pub(crate) fn last(name: &ObjectName) -> String {
    name.0.last().and_then(|part| part.as_ident()).map(folded).unwrap_or_default()
}

/// Returns the name that an expression passes on even through a cast.
fn inherited(expression: &Expr) -> Option<String> {
    let name = match expression {
        Expr::Identifier(name) => return Some(folded(name)),
        Expr::CompoundIdentifier(names) => return names.last().map(folded),
        Expr::Function(call) => return Some(last(&call.name)),
        Expr::Subquery(query) => return of_item(query.body.as_select()?.projection.first()?),
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::Case { else_result: Some(inner), .. }
        | Expr::CompoundFieldAccess { root: inner, .. } => return inherited(inner),
        Expr::Trim { trim_where: Some(TrimWhereField::Leading), .. } => "ltrim",
        Expr::Trim { trim_where: Some(TrimWhereField::Trailing), .. } => "rtrim",
        Expr::Trim { .. } => "btrim",
        Expr::Substring { shorthand: true, .. } => "substr",
        Expr::Substring { .. } => "substring",
        Expr::Extract { .. } => "extract",
        Expr::Ceil { .. } => "ceil",
        Expr::Floor { .. } => "floor",
        Expr::Overlay { .. } => "overlay",
        Expr::Position { .. } => "position",
        Expr::AtTimeZone { .. } => "timezone",
        Expr::Exists { negated: false, .. } => "exists",
        Expr::Array(_) => "array",
        Expr::Tuple(_) => "row",
        _ => return None,
    };
    Some(name.to_string())
}

fn of(expression: &Expr) -> String {
    let of_type =
        |kind: String| Target::parse(&kind).map_or(kind.to_lowercase(), |to| to.name.into());
    inherited(expression).unwrap_or_else(|| match expression {
        Expr::Nested(inner) => of(inner),
        Expr::Cast { data_type, .. } => of_type(data_type.to_string()),
        Expr::TypedString(constant) => of_type(constant.data_type.to_string()),
        Expr::Interval(_) => "interval".to_string(),
        Expr::Case { .. } => "case".to_string(),
        _ => UNNAMED.to_string(),
    })
}

/// Returns the name of a column, or `None` for a wildcard.
pub(crate) fn of_item(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::UnnamedExpr(expression) => Some(of(expression)),
        SelectItem::ExprWithAlias { alias, .. } => Some(folded(alias)),
        _ => None,
    }
}

/// Returns the `SELECT` of a query, or those of its set operation.
pub(crate) fn selects(body: &mut SetExpr) -> Vec<&mut Select> {
    match body {
        SetExpr::Select(select) => vec![&mut **select],
        SetExpr::SetOperation { left, right, .. } => {
            selects(left).into_iter().chain(selects(right)).collect()
        }
        _ => Vec::new(),
    }
}

pub(crate) fn assign(query: &mut Query, suffixed: Suffixed) {
    let mut sorted_by = HashSet::new();
    if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|order| &order.kind) {
        let names = keys.iter().filter(|key| matches!(key.expr, Expr::Identifier(_)));
        sorted_by.extend(names.map(|key| of(&key.expr)));
    }
    for select in selects(&mut query.body) {
        let mut taken = HashSet::new();
        for (at, item) in select.projection.iter_mut().enumerate() {
            let Some(mut name) = of_item(item) else { continue };
            let is_repeated = !taken.insert(name.clone());
            let (expression, needs_suffix) = match item {
                SelectItem::UnnamedExpr(
                    column @ (Expr::Identifier(_) | Expr::CompoundIdentifier(_)),
                ) => {
                    if !is_repeated && suffixed != Suffixed::All {
                        continue;
                    }
                    (column, true)
                }
                SelectItem::UnnamedExpr(computed) => {
                    (computed, suffixed != Suffixed::None && !sorted_by.contains(&name))
                }
                SelectItem::ExprWithAlias { expr, .. } => {
                    (expr, suffixed == Suffixed::All && !sorted_by.contains(&name))
                }
                _ => continue,
            };
            if is_repeated || needs_suffix {
                name = format!("{name}{SUFFIX}{at}");
            }
            let expr = super::nodes::take(expression);
            *item = SelectItem::ExprWithAlias { expr, alias: Ident::with_quote('"', name) };
        }
    }
}
