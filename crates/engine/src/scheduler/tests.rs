//! Tests of the engine.

mod braking;
mod catalogs;
mod checks;
mod edit_queues;
mod graph_changes;
mod meta_parameters;
mod model;
mod random;
mod rule_places;
mod rules;
mod shutdown;
mod test_engine;
