//! Join operators, and joins that the rewriter adds.

use super::expr::{call, take};
use super::set_all::parsed;
use crate::error::{Result, SqlError};
use crate::functions::internal::Internal;
use datafusion::sql::sqlparser::ast::{
    Ident, Join, JoinConstraint, JoinOperator, TableAlias, TableFactor, TableWithJoins,
};
use datafusion::sql::sqlparser::tokenizer::Span;

/// Turns an ASOF JOIN into a marked inner or left join, and refuses operators that cannot be planned.
pub(super) fn normalize(join: &mut Join) -> Result<()> {
    join.join_operator = match &mut join.join_operator {
        JoinOperator::AsOf { match_condition, constraint: JoinConstraint::On(on) } => {
            let conditions = vec![take(match_condition), take(on)];
            let marked = JoinConstraint::On(call(Internal::AsOf.sql_name(), conditions, Span::empty()));
            if join.global { JoinOperator::Left(marked) } else { JoinOperator::Inner(marked) }
        }
        JoinOperator::AsOf { .. } => {
            return Err(SqlError::validation("an ASOF JOIN needs ON or USING; write ON TRUE if it has no keys"));
        }
        JoinOperator::Semi(on) => JoinOperator::LeftSemi(on.clone()),
        JoinOperator::Anti(on) => JoinOperator::LeftAnti(on.clone()),
        JoinOperator::StraightJoin(on) => JoinOperator::Inner(on.clone()),
        JoinOperator::CrossApply | JoinOperator::OuterApply => {
            return Err(SqlError::validation("CROSS APPLY and OUTER APPLY are not supported; write JOIN LATERAL"));
        }
        _ => return Ok(()),
    };
    Ok(())
}

pub(super) fn nested(from: TableWithJoins) -> TableFactor {
    if from.joins.is_empty() {
        return from.relation;
    }
    TableFactor::NestedJoin { table_with_joins: Box::new(from), alias: None }
}

pub(super) fn cross_join(relation: TableFactor) -> Join {
    Join { relation, global: false, join_operator: JoinOperator::CrossJoin(JoinConstraint::None) }
}

pub(super) fn alias(name: &str) -> TableAlias {
    TableAlias { explicit: true, name: Ident::with_quote('"', name), columns: Vec::new(), at: None }
}

pub(super) fn derived_table(sql: &str, name: &str) -> Result<TableFactor> {
    Ok(TableFactor::Derived { lateral: false, subquery: parsed(sql)?, alias: Some(alias(name)), sample: None })
}

/// A FROM list as one chain of joins, so that a further join sees all of it. An empty list is one row.
pub(super) fn chain(list: Vec<TableWithJoins>) -> Result<TableWithJoins> {
    let mut list = list.into_iter();
    let Some(mut first) = list.next() else {
        return Ok(TableWithJoins { relation: derived_table("SELECT 1", "gamay_row")?, joins: Vec::new() });
    };
    first.joins.extend(list.map(nested).map(cross_join));
    Ok(first)
}
