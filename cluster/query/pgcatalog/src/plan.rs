//! A query with every name looked up. A column is a place in the row of its query, or of one around it.

use crate::functions::Function;
use crate::types::Ty;
use crate::value::Value;
use regex::Regex;
use std::cmp::Ordering;
use std::rc::Rc;

/// An expression and its type.
#[derive(Debug, Clone)]
pub struct Typed {
    pub node: Node,
    pub ty: Ty,
}

#[derive(Debug, Clone)]
pub enum Node {
    Value(Value),
    /// `depth` queries further out.
    Column {
        depth: usize,
        at: usize,
    },
    Call(Function, Vec<Node>),
    And(Box<Node>, Box<Node>),
    Or(Box<Node>, Box<Node>),
    Not(Box<Node>),
    IsNull(Box<Node>),
    /// IS TRUE and IS FALSE.
    Is(Box<Node>, bool),
    Compare(Box<Node>, Compare, Box<Node>),
    /// IS NOT DISTINCT FROM.
    Same(Box<Node>, Box<Node>),
    /// The first branch whose condition holds, else the last.
    Case(Vec<(Node, Node)>, Box<Node>),
    Match(Box<Node>, Pattern, Box<Node>),
    Cast(Box<Node>, Ty),
    /// The name of an object of that type.
    NameOf(Box<Node>, Ty),
    Array(Vec<Node>),
    /// From 1.
    Element(Box<Node>, Box<Node>),
    Field(Box<Node>, usize),
    /// `x = ANY (array)`, and `ALL` where the flag is set.
    Quantified {
        left: Box<Node>,
        test: Test,
        values: Box<Node>,
        all: bool,
    },
    Scalar(Rc<Plan>),
    Exists(Rc<Plan>),
    /// All rows' first column.
    Collect(Rc<Plan>),
}

impl Node {
    /// The nodes that a clone copies. It shares subqueries.
    pub fn count(&self) -> usize {
        1 + match self {
            Node::Value(_) | Node::Column { .. } | Node::Scalar(_) | Node::Exists(_) | Node::Collect(_) => 0,
            Node::Call(_, nodes) | Node::Array(nodes) => nodes.iter().map(Node::count).sum(),
            Node::Not(a) | Node::IsNull(a) | Node::Is(a, _) => a.count(),
            Node::Cast(a, _) | Node::NameOf(a, _) | Node::Field(a, _) => a.count(),
            Node::And(a, b) | Node::Or(a, b) | Node::Same(a, b) | Node::Element(a, b) => a.count() + b.count(),
            Node::Compare(a, _, b) | Node::Match(a, _, b) => a.count() + b.count(),
            Node::Quantified { left, values, .. } => left.count() + values.count(),
            Node::Case(branches, otherwise) => {
                otherwise.count() + branches.iter().map(|(when, then)| when.count() + then.count()).sum::<usize>()
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compare {
    Eq,
    NotEq,
    Lt,
    LtEq,
    Gt,
    GtEq,
}

impl Compare {
    pub fn holds(self, order: Ordering) -> bool {
        match self {
            Compare::Eq => order.is_eq(),
            Compare::NotEq => order.is_ne(),
            Compare::Lt => order.is_lt(),
            Compare::LtEq => order.is_le(),
            Compare::Gt => order.is_gt(),
            Compare::GtEq => order.is_ge(),
        }
    }
}

#[derive(Debug, Clone)]
pub enum Test {
    Compare(Compare),
    Match(Pattern),
}

/// What a text is matched with.
#[derive(Debug, Clone)]
pub enum Pattern {
    Like {
        any_case: bool,
    },
    Regex {
        any_case: bool,
        negated: bool,
    },
    /// Known before the first row.
    Ready {
        regex: Rc<Regex>,
        negated: bool,
    },
}

/// A query. Its rows have the columns that are shown, then the keys that they are ordered by.
#[derive(Debug)]
pub struct Plan {
    /// Unlike that of any other part of the query.
    pub id: usize,
    pub ctes: Vec<Cte>,
    pub body: Body,
    pub columns: Vec<(String, Ty)>,
    pub order: Vec<Direction>,
    pub limit: Option<Node>,
    pub offset: Option<Node>,
    /// It reads what is around it, so that its rows are not always the same.
    pub correlated: bool,
}

#[derive(Debug)]
pub struct Cte {
    pub id: usize,
    pub plan: Rc<Plan>,
    pub recursive: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Direction {
    pub descending: bool,
    pub nulls_first: bool,
}

#[derive(Debug)]
pub enum Body {
    Select(Select),
    Set { left: Box<Plan>, right: Box<Plan>, op: SetOp, all: bool, keys: Vec<Node> },
    Values { rows: Vec<Vec<Node>>, keys: Vec<Node> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetOp {
    Union,
    Except,
    Intersect,
}

#[derive(Debug)]
pub struct Select {
    pub from: Vec<Step>,
    /// Conditions that no step could look at.
    pub filter: Vec<Node>,
    /// `None`: the rows are not grouped.
    pub group: Option<Vec<Node>>,
    /// Values that stand behind the columns of FROM: aggregates, window functions, functions that return rows.
    pub extras: Vec<Extra>,
    /// Columns of FROM.
    pub width: usize,
    pub having: Option<Node>,
    /// What is shown, then the keys of the order.
    pub project: Vec<Node>,
    pub distinct: Option<Distinct>,
}

#[derive(Debug)]
pub enum Distinct {
    Rows,
    On(Vec<Node>),
}

#[derive(Debug)]
pub enum Extra {
    Aggregate {
        kind: Aggregate,
        args: Vec<Node>,
        distinct: bool,
        order: Vec<(Node, Direction)>,
        filter: Option<Node>,
    },
    RowNumber {
        partition: Vec<Node>,
        order: Vec<(Node, Direction)>,
    },
    /// One row for each element.
    Set(Node),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aggregate {
    Count,
    Sum,
    Min,
    Max,
    All,
    Any,
    Array,
    Text,
}

/// One table of FROM, joined to those before it.
#[derive(Debug)]
pub struct Step {
    pub source: Source,
    pub join: Join,
    pub on: Vec<Node>,
    /// Conditions of WHERE that have all their columns here.
    pub after: Vec<Node>,
    /// A column of the table, and the value that it must be equal to.
    pub lookup: Option<(usize, Node)>,
    /// Columns before this table's, and this table's.
    pub start: usize,
    pub width: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Join {
    Inner,
    Left,
    Right,
    Full,
}

#[derive(Debug)]
pub enum Source {
    /// By its place among the tables of the catalog.
    Table(usize),
    Cte(usize),
    Query(Rc<Plan>),
    /// Elements of arrays side by side; with their number behind them where the flag is set.
    Function(Vec<Node>, bool),
    Nested(Vec<Step>),
}
