//! `filterMv(array, predicate)`. The planner parses the predicate and passes it as literals in prefix notation:
//! `'v > 1 AND v <> 5'` becomes `'and', '>', 1, '<>', 5`.

use super::arrays::{lists_of, pick};
use super::define::{Function, Site, coerce, common_type, kernel};
use crate::cast::{cast_scalar, scalar_to_text};
use crate::error::{Error, Result};
use crate::eval::BoundExpr;
use crate::expr::{CompareOp, Expr};
use crate::function::{Kernel, Registry, Signature};
use crate::scalar::Scalar;
use crate::types::Type;
use std::sync::Arc;

const MAX_DEPTH: usize = 64;

pub(super) fn register(registry: &mut Registry) {
    let resolve = |site: &Site| coerce(site, "ARRAY, STRING, ANY...").map(|args| Signature { result: args[0], args });
    registry.add_scalar(Arc::new(Function::typed("filtermv", resolve, bind)));
}

fn bind(site: &Site) -> Result<Arc<dyn Kernel>> {
    let (ty, mut tokens) = (site.args[0], site.constants[1..].iter());
    let predicate = predicate(&mut tokens, ty.element(), 0)?;
    if tokens.next().is_some() {
        return Err(malformed());
    }
    let mut functions = Registry::empty();
    super::regexps::register(&mut functions);
    let predicate = BoundExpr::bind_named(&predicate, &functions, &[], &["v".to_owned()])?;
    kernel(move |args, rows| {
        let lists = lists_of(&args[0], rows)?;
        let (start, end) = (lists.value_offsets()[0] as usize, lists.value_offsets()[rows] as usize);
        let kept = predicate.eval_filter(&[lists.values().slice(start, end - start)], end - start)?;
        pick(ty, &lists, |_, range| Ok(range.filter(|at| kept.value(at - start)).collect()))
    })
}

fn malformed() -> Error {
    Error::Signature(format!(
        "filtermv takes a predicate that compares v with literals, at most {MAX_DEPTH} levels deep"
    ))
}

fn predicate(tokens: &mut std::slice::Iter<Option<Scalar>>, element: Type, depth: usize) -> Result<Expr> {
    let Some(Some(Scalar::String(operator))) = tokens.next().filter(|_| depth < MAX_DEPTH) else {
        return Err(malformed());
    };
    let mut operand = || predicate(tokens, element, depth + 1);
    match &**operator {
        "and" => return Ok(Expr::And(vec![operand()?, operand()?])),
        "or" => return Ok(Expr::Or(vec![operand()?, operand()?])),
        "not" => return Ok(Expr::Not(Box::new(operand()?))),
        _ => {}
    }
    let Some(Some(literal)) = tokens.next() else { return Err(malformed()) };
    let value = |to| Expr::Cast { expr: Box::new(Expr::Column { index: 0, ty: element }), to, lenient: false };
    Ok(match &**operator {
        "ilike" => Expr::Like {
            expr: Box::new(value(Type::STRING)),
            pattern: scalar_to_text(literal),
            escape: Some('\\'),
            insensitive: true,
            negated: false,
        },
        "regexplike" => {
            let args = vec![value(Type::STRING), Expr::Literal(literal.clone())];
            Expr::Call { function: "regexplike".to_owned(), version: 1, args, ty: Type::BOOLEAN }
        }
        symbol => {
            use CompareOp::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
            let op =
                [Eq, NotEq, Lt, LtEq, Gt, GtEq].into_iter().find(|op| op.symbol() == symbol).ok_or_else(malformed)?;
            let ty = common_type(element, literal.ty()).filter(|_| element.is_integer()).unwrap_or(element);
            Expr::Compare { op, left: Box::new(value(ty)), right: Box::new(Expr::Literal(cast_scalar(literal, ty)?)) }
        }
    })
}
