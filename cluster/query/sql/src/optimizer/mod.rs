//! Logical optimization of the plans that DataFusion executes.
//!
//! | Module | Contents |
//! |---|---|
//! | `prepare` | Literals and scalar subqueries in the form that the optimizer expects |
//! | `optimize` | DataFusion's rules, restricted to those that preserve results |
//! | `filters` | Filter pushdown, with the same restriction |
//! | `lists` | Protection of IN lists from simplifications that ignore NULL |
//! | `cross_joins` | Protection of join keys that read several tables |
//! | `null_keys` | Null tests of join keys, except those that could fail on discarded rows |
//! | `qualifiers` | Protection of columns whose qualifier a removed UNION dropped |
//! | `guards` | Lazy evaluation of what CASE, FILTER and COALESCE guard |
//! | `sort_keys` | Protection of boolean expressions from wrongly inferred orders |
//! | `eager` | Eager aggregation below joins and grouping sets |
//! | `arithmetic` | Decimal arithmetic below joins |
//! | `parameters` | Literals of scan filters as parameters of a cached plan |
//! | `estimate`, `selectivity`, `cardinality` | Row counts from column statistics |
//! | `join_order` | The order of inner joins |
//! | `shared_plans`, `shared_nodes` | Subplans that are computed once for several readers |

pub(crate) mod arithmetic;
pub(crate) mod cardinality;
mod cross_joins;
pub(crate) mod eager;
pub(crate) mod estimate;
mod filters;
pub(crate) mod guards;
pub(crate) mod join_order;
mod lists;
mod null_keys;
pub(crate) mod optimize;
pub(crate) mod parameters;
pub(crate) mod prepare;
mod qualifiers;
mod selectivity;
pub(crate) mod shared_nodes;
pub(crate) mod shared_plans;
pub(crate) mod sort_keys;
