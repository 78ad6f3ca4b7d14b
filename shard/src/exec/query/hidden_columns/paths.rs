//! Finds the JSON paths that a plan reads, and rewrites them.

use crate::exec::expr::rewrite;
use shard_plan::{Expr, Scalar, Type};

/// Bounds the pairwise comparison. A plan with more paths reads the documents.
pub(super) const PLAN_PATHS_MAX: usize = 64;
/// Their second argument is a JSON path.
const BY_PATH: [&str; 9] = [
    "jsonextractscalar",
    "jsonpath",
    "jsonpathdouble",
    "jsonpathexists",
    "jsonpathlong",
    "jsonpathstring",
    "pinotjsonpathdouble",
    "pinotjsonpathexists",
    "pinotjsonpathlong",
];
/// PostgreSQL's operators, which take one step each.
const BY_STEP: [&str; 5] = ["pgjsonbindex", "pgjsonindex", "pgjsonkey", "pgjsonstep", "pgjsontext"];
const PARSERS: [&str; 2] = ["pgparsejson", "pgparsejsonb"];

fn is_text(ty: Type) -> bool {
    matches!(ty, Type::STRING | Type::JSON)
}

fn is_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Cast { expr, .. } => is_literal(expr),
        other => matches!(other, Expr::Literal(_)),
    }
}

/// The column of an expression that only selects a part of it, and whether that is less than the whole document.
fn selection(expr: &Expr) -> Option<(u32, bool)> {
    match expr {
        Expr::Column { index, ty } if is_text(*ty) => Some((*index, false)),
        Expr::Cast { expr, .. } if is_text(expr.ty()) => selection(expr),
        Expr::Call { function, args, .. } => {
            let (name, (document, others)) = (function.as_str(), args.split_first()?);
            let selects = BY_PATH.contains(&name) || BY_STEP.contains(&name);
            let is_known = (selects || PARSERS.contains(&name)) && others.iter().all(is_literal);
            is_known.then(|| selection(document))?.map(|(column, is_part)| (column, is_part || selects))
        }
        _ => None,
    }
}

/// The column that a JSON path with literal arguments reads, if its values can be stored.
pub(super) fn column_of(expr: &Expr) -> Option<u32> {
    let is_storable = !expr.ty().multi && expr.ty().data != segfmt::DataType::BigDecimal;
    selection(expr).filter(|(_, is_part)| *is_part && is_storable).map(|(column, _)| column)
}

/// Adds the outermost paths in `expr` that are not in `found` yet. Stops beyond [`PLAN_PATHS_MAX`].
pub(super) fn collect<'e>(expr: &'e Expr, found: &mut Vec<&'e Expr>) {
    let mut open = vec![expr];
    while let Some(expr) = open.pop().filter(|_| found.len() <= PLAN_PATHS_MAX) {
        match expr {
            Expr::Column { .. } | Expr::Literal(_) | Expr::Param { .. } => {}
            _ if column_of(expr).is_none() => open.extend(expr.children()),
            _ if found.contains(&expr) => {}
            _ => found.push(expr),
        }
    }
}

/// The same path of column 0.
pub(super) fn of_first_column(path: &Expr) -> Expr {
    rewrite(path, &|part| match part {
        Expr::Column { ty, .. } => Some(Expr::Column { index: 0, ty: *ty }),
        _ => None,
    })
}

/// The document and the path of a call that reads a column directly.
fn document_and_path(expr: &Expr) -> Option<(&Expr, &Expr)> {
    let Expr::Call { function, args, .. } = expr else { return None };
    let [document, path @ Expr::Literal(Scalar::String(_)), ..] = args.as_slice() else { return None };
    let is_direct = selection(document).is_some_and(|(_, is_part)| !is_part);
    (is_direct && BY_PATH.contains(&function.as_str())).then_some((document, path))
}

/// Lets the paths of one document share a pass over it: each then reads what a common subexpression has left.
#[derive(Debug, Default)]
pub(super) struct SharedPass<'e>(Vec<(&'e Expr, Vec<&'e Expr>)>);

impl<'e> SharedPass<'e> {
    pub fn of(paths: impl IntoIterator<Item = &'e Expr>) -> SharedPass<'e> {
        let mut documents: Vec<(&Expr, Vec<&Expr>)> = Vec::new();
        for expr in paths {
            expr.walk(&mut |part| {
                let Some((document, path)) = document_and_path(part) else { return };
                match documents.iter_mut().find(|(known, _)| *known == document) {
                    Some((_, paths)) => paths.push(path),
                    None => documents.push((document, vec![path])),
                }
            });
        }
        documents.retain(|(_, paths)| paths.len() > 1);
        SharedPass(documents)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What replaces a call.
    pub fn change(&self, expr: &Expr) -> Option<Expr> {
        let (document, path) = document_and_path(expr)?;
        let (_, paths) = self.0.iter().find(|(known, paths)| *known == document && paths.contains(&path))?;
        let args = [document].into_iter().chain(paths.iter().copied()).cloned().collect();
        let mut call = expr.clone();
        if let Expr::Call { args: own, .. } = &mut call {
            own[0] = Expr::Call { function: "jsonprune".to_owned(), version: 1, args, ty: Type::STRING };
        }
        Some(call)
    }
}
