//! The examples of the library that take too long without optimisation.

#[path = "../../engine/examples/growing.rs"]
mod growing;

#[test]
fn a_map_grows_from_one_node_to_five_under_load() {
    growing::main().unwrap();
}
