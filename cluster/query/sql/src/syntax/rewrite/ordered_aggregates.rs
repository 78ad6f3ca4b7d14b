//! LISTAGG and ARRAY_AGG with an order, written in the call or as WITHIN GROUP.

use super::calls::expressions;
use super::expr::{call, case, string_literal, take, text};
use super::{CAST, Rewriter};
use crate::checkpoint::copy;
use crate::error::{Result, SqlError};
use crate::functions::internal::ORDERED_ARRAY_AGG;
use crate::syntax::scope::Aliases;
use crate::syntax::sql_type::SqlType;
use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments,
    OrderByExpr, Spanned, Value,
};

impl Rewriter<'_> {
    /// `None` if the call is another function or has no order.
    pub(super) fn ordered_aggregate(
        &mut self,
        name: &str,
        function: &mut Function,
        aliases: Aliases,
    ) -> Result<Option<Expr>> {
        let ("listagg" | "arrayagg", FunctionArguments::List(list)) = (name, &mut function.args) else {
            return Ok(None);
        };
        let joins = name == "listagg";
        let keeps_nulls = !joins && self.dialect == cluster_types::Dialect::Postgres;
        if joins && list.args.len() == 1 {
            list.args.push(FunctionArg::Unnamed(FunctionArgExpr::Expr(text(","))));
        }
        let mut distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
        let mut keys = match (list.clauses.as_slice(), function.within_group.as_slice(), &function.over) {
            ([FunctionArgumentClause::OrderBy(keys)], [], None) => keys.clone(),
            ([], keys @ [_, ..], None) => keys.to_vec(),
            // The unordered aggregate takes DISTINCT only after a type.
            ([], [], None) if (distinct || keeps_nulls) && list.args.len() == 1 => Vec::new(),
            _ => return Ok(None),
        };
        let usage = || {
            let second = if joins { "separator" } else { "type" };
            SqlError::validation(format!("write {name}(value [, '{second}' [, distinct]])"))
        };
        let (mut args, span) = (expressions(function)?, function.name.span());
        match args.as_slice() {
            [_] | [_, _] => {}
            [_, _, Expr::Value(flag)] if let Value::Boolean(flag) = flag.value => distinct |= flag,
            _ => return Err(usage()),
        }
        let (mut value, mut filter) = (take(&mut args[0]), function.filter.take());
        let option = args.get(1).map(|option| string_literal(option).ok_or_else(usage)).transpose()?;
        for expr in keys.iter_mut().map(|key| &mut key.expr).chain([&mut value]).chain(filter.as_deref_mut()) {
            self.expr(expr, aliases)?;
        }
        if joins {
            value = self.text_operand(value)?;
        }
        if distinct && self.is_interval_key(&value) {
            return Err(super::interval_keys::unsupported("array_agg(DISTINCT ...)"));
        }
        keys.iter_mut().for_each(|key| self.key_by_length(&mut key.expr));
        if let Some(ty) = if joins { Some("STRING") } else { option } {
            value = call(CAST, vec![value, text(&ty.to_ascii_uppercase())], span);
        }
        // Ties are broken by value, so that the result does not depend on the order in which rows arrive.
        keys.push(OrderByExpr { expr: copy(&value), options: Default::default(), with_fill: None });
        keys.retain(|key| !matches!(key.expr, Expr::Value(_)));
        let present = (!keeps_nulls).then(|| Expr::IsNotNull(Box::new(copy(&value))));
        let filter = filter.map(|own| *own).into_iter().chain(present).reduce(|a, b| case(vec![(a, b)], None));
        let ty = self.declared_type(&value);
        let mut values = call(ORDERED_ARRAY_AGG, vec![value], span);
        if let Expr::Function(Function { args: FunctionArguments::List(list), filter: slot, .. }) = &mut values {
            list.clauses.push(FunctionArgumentClause::OrderBy(keys));
            *slot = filter.map(Box::new);
        }
        if distinct {
            values = call("arraydistinct", vec![values], span);
        }
        if let Some(ty) = ty {
            values = self.typed(values, SqlType::array_of(ty.resolved().base));
        }
        Ok(Some(match option {
            Some(separator) if joins => call("arraytostring", vec![values, text(separator)], span),
            _ => values,
        }))
    }
}
