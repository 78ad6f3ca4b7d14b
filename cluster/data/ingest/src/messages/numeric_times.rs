//! Lets `jsonPathLong` and its relatives read the dates and times inside an Avro value as numbers.
//!
//! In Pinot, one nested date is `2024-01-31` to `jsonPathString` and 19753 to `jsonPathLong`. JSON text cannot be both, so
//! the numeric functions read a second copy of the field.

use shard_plan::{Expr, Type};

use crate::Transforms;
use crate::transform::operands_mut;

pub(super) fn copy_name(field: &str) -> String {
    format!("{field}$numeric")
}

/// Points the numeric JSON functions at the copy of each field that `has_copy`. Returns the fields whose copies they read.
pub(super) fn read_copies(plan: &mut Transforms, has_copy: &dyn Fn(&str) -> bool) -> Vec<String> {
    let mut fields = Vec::new();
    for function in plan.columns.iter_mut().map(|(_, function)| function).chain(&mut plan.filter) {
        let inputs = &mut function.inputs;
        for_each_document(&mut function.expr, false, &mut |index| {
            let field = inputs[*index as usize].clone();
            if has_copy(&field) {
                *index = inputs.len() as u32;
                inputs.push(copy_name(&field));
                fields.push(field);
            }
        });
    }
    fields.sort();
    fields.dedup();
    fields
}

/// Visits the index of each column from which a JSON function extracts a number.
fn for_each_document(expr: &mut Expr, is_document: bool, visit: &mut dyn FnMut(&mut u32)) {
    let operands: Vec<&mut Expr> = match expr {
        Expr::Column { index, ty: Type::JSON | Type::STRING } if is_document => return visit(index),
        Expr::Cast { expr, .. } => return for_each_document(expr, is_document, visit),
        Expr::Call { function, args, ty, .. } => {
            let is_path = function.contains("jsonpath") || function.contains("jsonextractscalar");
            let reads_number = is_path && (is_document || ty.element().is_numeric());
            for (position, argument) in args.iter_mut().enumerate() {
                for_each_document(argument, reads_number && position == 0, visit);
            }
            return;
        }
        other => operands_mut(other),
    };
    for operand in operands {
        for_each_document(operand, false, visit);
    }
}
